"""The errors of loading a cluster from files."""

from berth.manifests.sources import File


class ManifestError(Exception):
    """The manifests are invalid. The message is one sentence that names the file, object and field, if known."""


class IsDumpError(ManifestError):
    """The only source is a file from `berth dump`. `file` has its content, because a pipe cannot be read twice."""

    def __init__(self, file: File) -> None:
        super().__init__(f"{file.name}: a dump cannot be served; read it with `berth VERB --cluster FILE`")
        self.file = file
