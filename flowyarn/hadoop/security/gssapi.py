"""ctypes bindings for the GSS-API library of MIT Kerberos.

The HDFS client (hdfs-native) loads the same library, so these bindings add no dependency.
"""

from __future__ import annotations

import base64
import ctypes
import functools
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import POINTER, byref, c_char_p, c_int, c_size_t, c_uint32, c_void_p
from dataclasses import dataclass
from typing import Any, Final

LIBRARY: Final = "libgssapi_krb5.so.2"

_CONTINUE_NEEDED: Final = 1
_MUTUAL: Final = 2
#: Context flags for mutual authentication, sequencing, confidentiality and integrity.
_PROTECTED: Final = _MUTUAL | 8 | 16 | 32
_INITIATE: Final = 1
#: The bit offset of the routine error in a major status code.
_ERROR_SHIFT: Final = 16
_CREDENTIALS_EXPIRED: Final = 11
#: The status code types for `gss_display_status`. `_GSS_CODE` selects a generic GSS-API code, and
#: `_MECHANISM_CODE` selects a Kerberos code.
_GSS_CODE, _MECHANISM_CODE = 1, 2
#: Kerberos' error code for an expired ticket (KRB5KRB_AP_ERR_TKT_EXPIRED).
_TICKET_EXPIRED: Final = -1765328352
#: Kerberos' error code if no KDC responds (KRB5_KDC_UNREACH).
_KDC_UNREACHABLE: Final = -1765328228


class GssError(OSError):
    """A Kerberos failure.

    Attributes:
        expired: Whether the cause is an expired ticket.
        kdc_unreachable: Whether the cause is that no KDC responded.
    """

    def __init__(self, text: str, *, expired: bool = False, kdc_unreachable: bool = False) -> None:
        super().__init__(text)
        self.expired = expired
        self.kdc_unreachable = kdc_unreachable


@dataclass(frozen=True)
class Keytab:
    """A keytab for Kerberos login, used instead of the process's existing ticket.

    Attributes:
        principal: The principal whose key is used. If empty, the keytab's first principal is used.
        cache: The path of the ticket cache. MIT Kerberos refreshes tickets before they expire.
        cache_type: "FILE", or "MEMORY" if `cache` names a cache inside this process.
    """

    path: str
    principal: str
    cache: str
    cache_type: str = "FILE"


@dataclass(frozen=True)
class Ticket:
    """The identity and lifetime of a Kerberos ticket.

    Attributes:
        principal: The client principal, as "name@REALM".
        lifetime_s: The remaining lifetime in seconds.
    """

    principal: str
    lifetime_s: int


class _Buffer(ctypes.Structure):
    _fields_ = [("length", c_size_t), ("value", c_void_p)]


class _Oid(ctypes.Structure):
    _fields_ = [("length", c_uint32), ("elements", c_void_p)]


class _KeyValue(ctypes.Structure):
    _fields_ = [("key", c_char_p), ("value", c_char_p)]


class _KeyValueSet(ctypes.Structure):
    _fields_ = [("count", c_uint32), ("elements", POINTER(_KeyValue))]


def _oid(text: bytes) -> _Oid:
    return _Oid(len(text), ctypes.cast(c_char_p(text), c_void_p))


_HOST_BASED_SERVICE: Final = _oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04")
_PRINCIPAL: Final = _oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01")
_KERBEROS: Final = _oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02")
_SPNEGO: Final = _oid(b"\x2b\x06\x01\x05\x05\x02")


def ticket(keytab: Keytab | None = None) -> Ticket:
    """Return the ticket for `keytab`, or by default the ticket of this process (KRB5CCNAME).

    Raises:
        GssError: If the ticket is missing or has expired.
    """
    minor, name, lifetime, out = c_uint32(), c_void_p(), c_uint32(), _Buffer()
    with _credential(keytab) as credential:
        _call("inquire_cred", minor, credential, byref(name), byref(lifetime), None, None)
        try:
            _call("display_name", minor, name, byref(out), None)
            principal = ctypes.string_at(out.value, out.length).decode()
        finally:
            _library().gss_release_buffer(byref(minor), byref(out))
            _library().gss_release_name(byref(minor), byref(name))
    if not lifetime.value:
        raise GssError(f"the ticket of {principal} has expired", expired=True)
    return Ticket(principal, lifetime.value)


def copy_ticket(path: str) -> None:
    """Copy this process's ticket to a file cache, the only cache type that Java reads.

    Raises:
        GssError: If there is no ticket or the file cannot be written.
    """
    store = _key_values(ccache=f"FILE:{path}")
    with _credential(None) as credential:
        _call(
            "store_cred_into",
            *(c_uint32(), credential, c_int(_INITIATE), byref(_KERBEROS)),
            *(c_uint32(1), c_uint32(0), byref(store), None, None),
        )


def authorization(host: str, keytab: Keytab | None = None) -> str:
    """Return the SPNEGO `Authorization` header value for the web server on `host`.

    Raises:
        GssError: If there is no ticket or no service ticket can be obtained for the server.
    """
    minor, context, out = c_uint32(), c_void_p(), _Buffer()
    flags, lifetime = c_uint32(_MUTUAL), c_uint32(0)
    with _name(f"HTTP@{host}", _HOST_BASED_SERVICE) as name, _credential(keytab) as credential:
        try:
            _call(
                "init_sec_context",
                *(minor, credential, byref(context), name, byref(_SPNEGO), flags, lifetime),
                *(None, None, None, byref(out), None, None),
            )
            proof = ctypes.string_at(out.value, out.length)
        finally:
            _library().gss_release_buffer(byref(minor), byref(out))
            _library().gss_delete_sec_context(byref(minor), byref(context), None)
    return f"Negotiate {base64.b64encode(proof).decode()}"


class SecurityContext:
    """A GSS-API security context for authenticating to a service and protecting messages.

    Args:
        service: The host-based service name, such as "hive@host.of.the.server".
        keytab: The keytab to log in with, or None to use the existing ticket.
        principal: The principal of the existing ticket, or empty for the cache's default. A keytab
            specifies its own principal.

    Attributes:
        established: Whether mutual authentication is complete.
    """

    def __init__(self, service: str, keytab: Keytab | None = None, principal: str = "") -> None:
        self._service = service
        self._principal = principal
        self._keytab = keytab
        self._context = c_void_p()
        self.established = False

    def step(self, token: bytes = b"") -> bytes:
        """Process a handshake token from the service and return the next token to send.

        Raises:
            GssError: If there is no ticket or the service has an unexpected identity.
        """
        minor, out, input_buffer = c_uint32(), _Buffer(), _buffer(token)
        with (
            _name(self._service, _HOST_BASED_SERVICE) as name,
            _credential(self._keytab, self._principal) as credential,
        ):
            major = _call(
                "init_sec_context",
                *(minor, credential, byref(self._context), name, byref(_KERBEROS)),
                *(c_uint32(_PROTECTED), c_uint32(0), None, byref(input_buffer) if token else None),
                *(None, byref(out), None, None),
            )
        self.established = major == 0
        return _consume_buffer(out)

    def wrap(self, data: bytes, *, encrypted: bool) -> bytes:
        """Return `data` with integrity protection, and also encrypted if `encrypted` is true."""
        out, input_buffer, state = _Buffer(), _buffer(data), c_int()
        level = c_int(int(encrypted)), c_uint32(0)
        _call(
            "wrap", c_uint32(), self._context, *level, byref(input_buffer), byref(state), byref(out)
        )
        return _consume_buffer(out)

    def unwrap(self, data: bytes, *, encrypted: bool = False) -> bytes:
        """Return the message that the service has wrapped.

        Raises:
            GssError: If the message was changed, or `encrypted` is true and it was not encrypted.
        """
        out, input_buffer, state, quality = _Buffer(), _buffer(data), c_int(), c_uint32()
        arguments = byref(input_buffer), byref(out), byref(state), byref(quality)
        _call("unwrap", c_uint32(), self._context, *arguments)
        message = _consume_buffer(out)
        if encrypted and not state.value:
            raise GssError("the service sent an unencrypted message")
        return message

    def close(self) -> None:
        """Delete the security context and its session keys."""
        _library().gss_delete_sec_context(byref(c_uint32()), byref(self._context), None)


def _buffer(data: bytes) -> _Buffer:
    return _Buffer(len(data), ctypes.cast(c_char_p(data), c_void_p))


def _consume_buffer(out: _Buffer) -> bytes:
    """Return the contents of a buffer that the library allocated, and release the buffer."""
    data = ctypes.string_at(out.value, out.length) if out.value else b""
    _library().gss_release_buffer(byref(c_uint32()), byref(out))
    return data


@contextmanager
def _credential(keytab: Keytab | None, principal: str = "") -> Iterator[c_void_p]:
    minor, credential = c_uint32(), c_void_p()
    store = None
    if keytab is not None:
        cache = f"{keytab.cache_type}:{keytab.cache}"
        store = byref(_key_values(client_keytab=keytab.path, ccache=cache))
    with _name(keytab.principal if keytab else principal, _PRINCIPAL) as name:
        arguments = (name, c_uint32(0), None, c_int(_INITIATE), store)
        _call("acquire_cred_from", minor, *arguments, byref(credential), None, None)
    try:
        yield credential
    finally:
        _library().gss_release_cred(byref(minor), byref(credential))


@contextmanager
def _name(text: str, kind: _Oid) -> Iterator[c_void_p | None]:
    """Yield a GSS-API name, or None if `text` is empty."""
    if not text:
        yield None
        return
    minor, name, input_buffer = c_uint32(), c_void_p(), _buffer(text.encode())
    _call("import_name", minor, byref(input_buffer), byref(kind), byref(name))
    try:
        yield name
    finally:
        _library().gss_release_name(byref(minor), byref(name))


def _key_values(**values: str) -> _KeyValueSet:
    elements = [_KeyValue(key.encode(), value.encode()) for key, value in values.items()]
    return _KeyValueSet(len(elements), (_KeyValue * len(elements))(*elements))


def _call(name: str, minor: c_uint32, *arguments: Any) -> int:
    """Call the GSS-API function `gss_<name>`, and raise `GssError` if it fails.

    Return 0 if the operation is complete, or 1 if the security context needs another handshake
    step.
    """
    major: int = getattr(_library(), f"gss_{name}")(byref(minor), *arguments) & 0xFFFFFFFF
    if major in (0, _CONTINUE_NEEDED):
        return major
    code = ctypes.c_int32(minor.value).value
    expired = major >> _ERROR_SHIFT == _CREDENTIALS_EXPIRED or code == _TICKET_EXPIRED
    status_messages = (_text(major, _GSS_CODE), _text(minor.value, _MECHANISM_CODE))
    # Prefer the Kerberos message, which is more specific than the GSS-API message.
    reasons = [
        text for text in reversed(status_messages) if text not in ("", "Success", "Unknown error")
    ]
    reason = reasons[0] if reasons else f"GSS-API status {major:#x}"
    # The library maps equal codes of different mechanisms to other numbers, so check the text too.
    unreachable = code == _KDC_UNREACHABLE or "Cannot contact any KDC" in reason
    raise GssError(reason, expired=expired, kdc_unreachable=unreachable)


def _text(code: int, kind: int) -> str:
    minor, more, out = c_uint32(), c_uint32(), _Buffer()
    arguments = (c_uint32(code), c_int(kind), None, byref(more), byref(out))
    _library().gss_display_status(byref(minor), *arguments)
    text = ctypes.string_at(out.value, out.length) if out.value else b""
    _library().gss_release_buffer(byref(minor), byref(out))
    return text.decode("utf-8", "replace").rstrip("\0")


@functools.cache
def _library() -> ctypes.CDLL:
    try:
        return ctypes.CDLL(LIBRARY)
    except OSError as error:
        raise GssError(
            f"{error}; install it with apt-get install libgssapi-krb5-2 or yum install krb5-libs"
        ) from error
