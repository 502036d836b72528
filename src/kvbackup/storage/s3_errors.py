"""What S3's error codes mean to an operator, and which of them pass by themselves."""

from typing import Final

from kvbackup.errors import BackupError, ColdError, DeniedError, Terms

PASSING_STATUSES: Final = (408, 429, 500, 502, 503, 504)
"""Answers of a store that throttles, is busy or restarts."""
PASSING_CODES: Final = ("BadDigest", "IncompleteBody", "OperationAborted", "RequestTimeout")
"""Worth another attempt, although Amazon sends them with status 400 or 409."""
BUSY: Final = "it is busy or unavailable: try again later"

_REMEDIES: Final = {
    "InvalidAccessKeyId": "it does not know the access key: set {terms.access_key}",
    "SignatureDoesNotMatch": "the secret key is wrong: set {terms.secret_key}",
    "ExpiredToken TokenRefreshRequired": "the session token has expired: log in again",
    "InvalidToken": "the session token is wrong: log in again",
    "AccessDenied": "it denies access: allow this access key to list, read, write and delete",
    "AccountProblem AllAccessDisabled InvalidPayer NotSignedUp UserSuspended": (
        "the account is disabled ({code}): ask the store's operator"
    ),
    "NoSuchBucket": "there is no such bucket: create it, or set {terms.bucket}",
    "InvalidBucketName": "no bucket can have that name: set {terms.bucket}",
    "AuthorizationHeaderMalformed IllegalLocationConstraintException PermanentRedirect Redirect "
    "TemporaryRedirect": "check {terms.region}: {message}",
    "QuotaExceeded": "it is full: make room there, or raise its quota",
    "XMinioStorageFull": "its disks are full: make room there",
    "InsufficientStorage": "it is full: make room there",
    "EntityTooLarge": "it takes no file of this size: raise its limit",
    "InvalidStorageClass KeyTooLongError MetadataTooLarge": "check {terms.settings}: {message}",
    "RequestTimeTooSkewed": "its clock and this machine's differ: set them right",
    "NoSuchKey": "there is no such snapshot or segment, {name}: see {terms.listing}",
    "NoSuchUpload": "it has dropped the upload ({code}): try again, and check its lifecycle rules",
    "InvalidObjectState": "{name} is in cold storage: restore that object in the store first",
    "InternalError OperationAborted ServiceUnavailable SlowDown TooManyRequests": (
        BUSY + " ({code}: {message})"
    ),
    "BadDigest IncompleteBody RequestTimeout": "uploads do not arrive whole ({code}): check the network",
}
REMEDIES: Final = {code: text for codes, text in _REMEDIES.items() for code in codes.split()}
_KINDS: Final = {"AccessDenied": DeniedError, "InvalidObjectState": ColdError}


def explain_refusal(place: str, name: str, code: str, message: str, terms: Terms) -> BackupError:
    """Return the error for a refused request about the object ``name``."""
    text = REMEDIES.get(code, "{code}: {message}")
    remedy = text.format(terms=terms, name=name, code=code, message=message)
    return _KINDS.get(code, BackupError)(f"{place}: {remedy}")
