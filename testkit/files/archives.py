"""Packs files as tar and zip archives, and lists the problems that the reader of manifests finds in an archive."""

import gzip
import io
import tarfile
import zipfile

from berth.manifests.sources import File, files


def tar(members, mode="w"):
    with tarfile.open(fileobj=(data := io.BytesIO()), mode=mode) as archive:
        for name, content in members.items():
            entry = tarfile.TarInfo(f"./{name}")
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return data.getvalue()


def tgz(members):
    return gzip.compress(tar(members), compresslevel=1, mtime=0)


def zipped(members):
    with zipfile.ZipFile(data := io.BytesIO(), "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return data.getvalue()


def source(tmp_path, pack, members):
    """Write an archive, or a folder if `pack` is None."""
    for name, content in (members if pack is None else {"": pack(members)}).items():
        (tmp_path / "s" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "s" / name).write_bytes(content)
    return str(tmp_path / "s")


def problems(*arguments, **options):
    return [each.problem for each in files(*arguments, **options) if not isinstance(each, File)]
