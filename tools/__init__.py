"""Programs that generate files of this repository. They are not part of the package."""
