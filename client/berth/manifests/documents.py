"""Decodes a source, splits it into documents as kubectl does, and parses each one separately.

An unreadable document becomes a Fault, and the documents after it are still read.
"""

import codecs
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from berth.manifests.exact import half_of_a_pair
from berth.manifests.faults import Fault, UnreadableError, shown
from berth.manifests.json_values import DuplicateKeyError, NotJsonError, json_values
from berth.manifests.limits import OUT_OF_MEMORY, TOO_DENSE, is_dense
from berth.manifests.places import Path, line_at, lines_of
from berth.manifests.yaml_values import Aliases, yaml_value

_SEPARATOR: Final = re.compile(r"^\ufeff?---(.*)$", re.MULTILINE)
_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


@dataclass(frozen=True, slots=True)
class Document:
    """One parsed document. `number` is its position in the source and `line` is its first line; both start at 1."""

    source: str
    number: int
    line: int
    value: Any
    text: str = field(repr=False)
    _lines: dict[Path, int] = field(default_factory=dict, repr=False, compare=False)

    @property
    def where(self) -> str:
        """The source and document number, as a prefix for messages."""
        return f"{self.source}: document {self.number}"

    def line_of(self, path: Path) -> int:
        """Return the source line of a field, or of its nearest ancestor if the field is absent."""
        if not self._lines:
            self._lines.update(lines_of(self.text))
        return self.line + line_at(self._lines, path)


def documents(
    source: str, data: bytes | str, *, json_only: bool = False, unique_keys: bool = True, aliases: Aliases | None = None
) -> Iterator[Document | Fault]:
    """Yield the non-empty documents of a source, which is YAML or a sequence of JSON values.

    Args:
        source: The source's name, for messages.
        data: The content. Bytes are UTF-8, or UTF-16 with a byte order mark.
        json_only: Report anything but JSON as a Fault, as for a *.json file.
        unique_keys: Report a duplicate key in JSON as a Fault. Otherwise the last one wins. In YAML it is always one.
        aliases: The limit on what YAML aliases may expand to, if this file shares it with others.
    """
    if isinstance(data, bytes) and is_dense(data):  # such as `[0,0,0,...]`, which would take too much memory to parse
        yield Fault(shown(source), 0, TOO_DENSE)
        return
    try:
        yield from _documents(source, data, aliases or Aliases(), json_only=json_only, unique_keys=unique_keys)
    except MemoryError:
        pass  # report it below: the traceback still holds what was parsed
    else:
        return
    yield Fault(shown(source), 0, OUT_OF_MEMORY)


def _documents(
    source: str, data: bytes | str, aliases: Aliases, *, json_only: bool, unique_keys: bool
) -> Iterator[Document | Fault]:
    try:
        text = data if isinstance(data, str) else decoded(data)
    except UnicodeDecodeError as error:
        encoding = "UTF-8" if error.encoding == "utf-8" else "UTF-16"
        yield Fault(shown(source), 0, f"byte {error.start} is not {encoding}")
        return
    if "\r" in text:  # YAML also ends a line at a lone CR, so the search for separators must too
        text = re.sub(r"\r(?!\n)", "\n", text)
    number = 0
    for line, chunk in _chunks(text):
        if isinstance(chunk, UnreadableError):
            yield Fault(shown(source), line, chunk.problem)
            continue
        try:
            for start, value, own_text in _values(chunk, aliases, json_only=json_only, unique_keys=unique_keys):
                if value is not None:
                    number += 1
                    yield Document(shown(source), number, line + start, value, own_text)
        except UnreadableError as error:
            number += 1
            lines_into_chunk = max(error.line, 1) - 1  # `error.line` starts at 1, and is 0 if unknown
            yield Fault(shown(source), line + lines_into_chunk, shown(error.problem), chunk)


def decoded(data: bytes) -> str:
    """Decode UTF-8, or UTF-16 with a byte order mark. Raises UnicodeDecodeError."""
    for mark, encoding in _MARKS:
        if data.startswith(mark):
            return data[len(mark) :].decode(encoding)
    return data.decode()


def _chunks(text: str) -> Iterator[tuple[int, str | UnreadableError]]:
    """Yield the first line number and the text of each chunk between `---` separators.

    For a separator that has other text than a comment after it, yield an error in place of a text.
    """
    position = 0
    line = 1
    for match in _SEPARATOR.finditer(text):
        yield line, text[position : match.start()].removeprefix("\ufeff")
        line += text.count("\n", position, match.start())
        rest = match[1].strip()
        if rest and not rest.startswith("#"):
            yield line, UnreadableError(line, f"unexpected text after `---`: {shown(rest[:60])!r}")
        # The rest of the line belongs to the separator. The next line may start with a byte order mark.
        position = min(match.end() + 1, len(text))
        line += text.count("\n", match.start(), position)
    yield line, text[position:].removeprefix("\ufeff")


def _values(chunk: str, aliases: Aliases, *, json_only: bool, unique_keys: bool) -> Iterator[tuple[int, Any, str]]:
    """Yield each value of a chunk as (line within the chunk starting at 0, value, source text)."""
    bare = chunk.strip()
    if not bare:
        return
    # Text that starts with a bracket is tried as JSON first. If it is none, it may be YAML in flow style: `{a: b}`.
    if bare[0] in "{[" or json_only:
        try:
            values = json_values(chunk, unique_keys=unique_keys)
        except NotJsonError:
            if json_only:
                raise
        except DuplicateKeyError:
            yaml_value(chunk.replace("\t", " "))  # the YAML parser reads JSON too, and reports both lines
            raise
        else:
            # The text of each value ends where the next value starts.
            ends = [*(start for start, _ in values[1:]), len(chunk)]
            line = 0
            previous_start = 0
            for (start, value), end in zip(values, ends, strict=True):
                line += chunk.count("\n", previous_start, start)
                previous_start = start
                yield line, value, chunk[start:end]
            return
    value = yaml_value(chunk, aliases)
    if "\\u" in chunk or "\\U" in chunk:  # only needed without libyaml, which rejects lone surrogates
        surrogate_path = half_of_a_pair(value)
        if surrogate_path is not None:
            raise UnreadableError(1, f"{surrogate_path}: a lone surrogate is not a valid character")
    yield 0, value, chunk
