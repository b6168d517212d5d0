"""Runs a custom plugin's own code: times it, checks what it returns, and turns every failure into a PluginError.

The code is a user's, so it may raise anything and return anything. The functions `code_of` to `sort_key_of` convert a
valid answer to the engine's form, and raise BadAnswerError with a message for the plugin's author otherwise.
"""

import reprlib
from collections.abc import Callable, Mapping, Sequence
from numbers import Integral, Real
from time import perf_counter
from typing import Any, Final, TypeVar

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.extension_points import FEASIBLE, MAX_NODE_SCORE, Codes, CustomPluginError, PluginObserver

T = TypeVar("T")
_MAX_PROBLEM_LENGTH: Final = 200
"""The longest description of a failure, in characters."""
_SORT_KEY_BOUND: Final = 2**63
"""A sort key is a signed 64-bit integer, so it is smaller than this."""
_NUMBER_KINDS: Final = "iuf"
"""numpy's letters for signed integers, unsigned integers and floats."""


class BadAnswerError(Exception):
    """A plugin returned something that its interface does not allow."""


class PluginCaller:
    """Calls one plugin. `observer` is replaced when the metrics exist."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.observer = PluginObserver()

    def run(self, call: Callable[..., T], *arguments: Any, counts_errors: bool = True) -> T:
        """Return `call(*arguments)`. Raises CustomPluginError, and reports it to `observer` if `counts_errors`."""
        began = perf_counter()
        try:
            return call(*arguments)
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # a plugin's sys.exit() must not stop the server
            if counts_errors:
                self.observer.failed(_trim_traceback(error))
            raise CustomPluginError(self.name, problem_of(error)) from error
        finally:
            self.observer.ran(perf_counter() - began)


def _trim_traceback(error: BaseException) -> BaseException:
    """Drop this package's frames from the start of the traceback, so that it begins in the plugin's code."""
    trace = error.__traceback__
    while trace is not None and trace.tb_frame.f_globals.get("__package__") == __package__:
        trace = trace.tb_next
    return error.with_traceback(trace)


def problem_of(error: BaseException) -> str:
    """Describe an exception in one short, printable line, which may end up in a status message."""
    text = _describe_error(error)
    if len(text) > _MAX_PROBLEM_LENGTH:
        text = text[: _MAX_PROBLEM_LENGTH - len("...")] + "..."
    return "".join(char if char.isprintable() else " " for char in text)


def _describe_error(error: BaseException) -> str:
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - the exception class is the plugin's
        message = ""
    if isinstance(error, BadAnswerError):
        return message  # Berth wrote this message, and the name of the class would add nothing
    class_name = type(error).__name__
    return f"{class_name}: {message}" if message else class_name


def code_of(reasons: Sequence[str], answer: object) -> int:
    """Convert the answer of a Filter to a code: 0 if the candidate is feasible, else 1 + the index of the reason."""
    if answer is None:
        return FEASIBLE
    if isinstance(answer, str) and answer in reasons:
        return reasons.index(answer) + 1
    raise BadAnswerError(f"filter returned {reprlib.repr(answer)}; it must return None or one of {', '.join(reasons)}")


def codes_of(reasons: Sequence[str], answer: object, count: int) -> Codes:
    """Convert the answer of an ArrayFilter, a mask of rejected candidates for each reason, to `count` codes."""
    if not isinstance(answer, Mapping):
        raise BadAnswerError(f"filter returned {_describe_value(answer)}; it must return a dict of arrays by reason")
    for reason, mask in answer.items():
        if reason not in reasons:
            raise BadAnswerError(f"filter returned the reason {reprlib.repr(reason)}; it has {', '.join(reasons)}")
        is_valid_mask = isinstance(mask, np.ndarray) and mask.dtype == np.bool_ and mask.shape == (count,)
        if not is_valid_mask:
            raise BadAnswerError(f"filter returned {_describe_value(mask)} for {reason}; it must be bool[{count}]")

    codes = np.zeros(count, np.uint8)
    # Go backwards, so that a candidate with several reasons ends up with the first.
    for code in range(len(reasons), 0, -1):
        reason = reasons[code - 1]
        if reason in answer:
            is_rejected = answer[reason]
            codes[is_rejected] = code
    return codes


def score_of(answer: Any) -> int:
    """Convert the answer of a Score to an integer."""
    # The first test is a shortcut for the usual case. Python counts a bool as a number, but a bool is no score.
    is_number = type(answer) is int or (isinstance(answer, Real) and not isinstance(answer, bool))
    if is_number and 0 <= answer <= MAX_NODE_SCORE:
        return int(answer)
    raise BadAnswerError(f"score returned {reprlib.repr(answer)}; it must return a number from 0 to {MAX_NODE_SCORE}")


def scores_of(answer: object, count: int) -> NDArray[np.uint8]:
    """Convert the answer of an ArrayScore to integers."""
    if not isinstance(answer, np.ndarray) or answer.dtype.kind not in _NUMBER_KINDS or answer.shape != (count,):
        raise BadAnswerError(f"score returned {_describe_value(answer)}; it must return an array of {count} numbers")
    values = np.asarray(answer)
    is_in_range = (values >= 0) & (values <= MAX_NODE_SCORE)  # false for NaN too
    outside = values[~is_in_range]
    if len(outside):
        raise BadAnswerError(f"score returned {outside[0]}; it must return numbers from 0 to {MAX_NODE_SCORE}")
    return values.astype(np.uint8)


def sort_key_of(answer: Any) -> int:
    """Convert the answer of a QueueSort to an integer."""
    if isinstance(answer, Integral) and -_SORT_KEY_BOUND <= int(answer) < _SORT_KEY_BOUND:
        return int(answer)
    raise BadAnswerError(f"sort_key returned {reprlib.repr(answer)}; it must return a 64-bit integer")


def _describe_value(value: object) -> str:
    return f"{value.dtype}{list(value.shape)}" if isinstance(value, np.ndarray) else reprlib.repr(value)
