"""Converts payloads and results to JSON, and payloads back to their declared types."""

from __future__ import annotations

import json
from datetime import datetime, timedelta
from decimal import Decimal
from functools import cache
from typing import Any, Generic, TypeVar

import msgspec

from ._errors import Final

T = TypeVar("T")


def to_json(value: Any) -> str:
    return _encoder.encode(value)


def from_json(data: bytes) -> Any:
    try:
        return msgspec.json.decode(data)
    except (msgspec.DecodeError, ValueError):
        # msgspec is faster, but rejects some JSON that a payload may hold, such as a lone surrogate or 1e999.
        return json.loads(data)


def to_datetime(text: str) -> datetime:
    # Python 3.10 cannot parse the `Z` suffix.
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def _json_default(value: Any) -> Any:
    if isinstance(value, datetime):
        return value.isoformat()
    if isinstance(value, timedelta):
        return round(value / timedelta(milliseconds=1))
    if isinstance(value, (bytes, bytearray, memoryview)):
        # Base64 would silently change a webhook's body.
        raise TypeError("bytes cannot be written as JSON")
    return to_builtins(value)


_encoder = json.JSONEncoder(default=_json_default, ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def to_builtins(value: Any) -> Any:
    """Converts a value to JSON types in the form that `PayloadDecoder` reads. A `Decimal` becomes a string."""
    if _is_pydantic(type(value)):
        return _encode_unknown(value)
    return msgspec.to_builtins(value, str_keys=True, enc_hook=_encode_unknown)


def _encode_unknown(value: Any) -> Any:
    if _is_pydantic(type(value)):
        return _adapter(value.__class__).dump_python(value, mode="json", by_alias=True, round_trip=True)
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, (int, float)):
        return int(value) if isinstance(value, int) else float(value)
    raise TypeError(f"{type(value).__name__} cannot be written as JSON")


def format_result(result: Any) -> str:
    """Formats a handler's result. Falls back to text, because a serialization error must not cause a retry."""
    if isinstance(result, str):
        return result
    try:
        return to_json(result)
    except Exception:
        return to_text(result)


def to_text(value: object) -> str:
    """Like `str`, but survives a broken `__str__`."""
    try:
        return str(value)
    except Exception:
        return object.__repr__(value)


class _WrittenFloat(float):
    """A float that remembers its digits. Pydantic builds a `Decimal` from a float's `str`."""

    text: str

    def __str__(self) -> str:
        return self.text


def parse_float(text: str) -> float:
    """Parses a JSON number so that `PayloadDecoder` can restore its digits, such as those of 19.90."""
    if repr(plain := float(text)) == text:
        return plain
    number = _WrittenFloat(text)
    number.text = text
    return number


class PayloadDecoder(Generic[T]):
    """Validates JSON values against a type. Raises `TypeError` at once for a union that is ambiguous in JSON."""

    def __init__(self, kind: type[T]) -> None:
        self._kind = kind
        self._encoder = msgspec.json.Encoder(decimal_format="number", enc_hook=_restore_digits)
        self._decoder = (
            None if _is_pydantic(kind) else msgspec.json.Decoder(kind, dec_hook=_decode_unknown, float_hook=parse_float)
        )

    def decode(self, value: Any) -> T:
        """Raises `Final` if the value does not fit, because no retry would change that."""
        try:
            if self._decoder:
                return self._decoder.decode(self._encoder.encode(value))
            decoded: T = _decode_unknown(self._kind, value)
            return decoded
        except (msgspec.DecodeError, ValueError) as error:
            raise Final(f"invalid payload: {error}") from error


def _restore_digits(value: Any) -> Any:
    return Decimal(value.text) if isinstance(value, _WrittenFloat) else _encode_unknown(value)


def _decode_unknown(kind: Any, value: Any) -> Any:
    if kind is object:
        return value
    if not _is_pydantic(kind):
        raise NotImplementedError(f"{kind!r} cannot be read from JSON")
    # A strict model would reject the JSON forms of its own fields, such as a UUID's string.
    return _adapter(kind).validate_python(value, strict=False)


def _is_pydantic(kind: object) -> bool:
    return hasattr(kind, "__pydantic_validator__")


@cache
def _adapter(kind: Any) -> Any:
    # Only applications that define Pydantic types get here, so the package is not a dependency.
    from pydantic import TypeAdapter

    return TypeAdapter(kind)
