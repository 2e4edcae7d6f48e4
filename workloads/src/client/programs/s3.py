# The client for the protocol of S3.
#
# It sends each request once, to its own node. With `retries`, the driver repeats them as it does by default.
# `cas`, `append` and the counter need conditional writes, and a set is a prefix with an object for each element.
import time

try:
    import botocore.config
    import botocore.exceptions
    import botocore.session
except ImportError:
    exit_without_driver("python3-botocore")

# Loading these takes long, and after `hello` it would use up the time of the first operation.
driver = botocore.session.get_session()
driver.get_service_model("s3")
driver.get_data("endpoints")

session = Session(OPERATIONS, forks=True)
HAS_RETRIES = flag("retries")
BUCKET, PREFIX = setting("bucket", "deposed"), setting("prefix", "")
CONFLICTS = {"PreconditionFailed", "ConditionalRequestConflict"}
CERTAIN_ERRORS = {"AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch", "RequestTimeTooSkewed"}
CERTAIN_ERRORS |= {"NoSuchBucket", "NoSuchKey"} | CONFLICTS | certain_errors()

s3 = driver.create_client(
    "s3",
    endpoint_url=f"{'https' if setting('ca_file') else 'http'}://{bracketed(HOST)}:{PORT}",
    region_name=setting("region", "us-east-1"),
    # Never the credentials of the environment, which belong to somebody's real account.
    aws_access_key_id=setting("access_key", "deposed"),
    aws_secret_access_key=setting("secret_key", "deposed"),
    verify=setting("ca_file"),
    config=botocore.config.Config(
        s3={"addressing_style": "path"},
        signature_version="s3v4",
        connect_timeout=1,
        read_timeout=3600,
        proxies={},
        retries=None if HAS_RETRIES else {"total_max_attempts": 1},
    ),
)
# Older versions of the driver have no parameters for conditional writes.
conditions = {}
s3.meta.events.register("before-call.s3.PutObject", lambda params, **_: params["headers"].update(conditions))
has_bucket = False
# Only the first client does, which starts before any fault.
must_try_conditions = session.process == 0 and not {"cas", "append", "counter-add"}.isdisjoint(OPERATIONS)


def code_of(error):
    return getattr(error, "response", None) and error.response.get("Error", {}).get("Code")


def reason_of(error):
    """Returns the server's code and message, or else the driver's."""
    if not code_of(error):
        return str(error)[:300]
    return f"{code_of(error)}: {error.response['Error'].get('Message') or 'no message'}"[:300]


def create_bucket():
    global has_bucket
    if has_bucket:
        return
    try:
        s3.head_bucket(Bucket=BUCKET)
    except botocore.exceptions.ClientError as error:
        if code_of(error) not in ("404", "NoSuchBucket"):
            # The reply to a HEAD has no body. A GET fails with the reason.
            get("ready")
            raise
        with contextlib.suppress(s3.exceptions.BucketAlreadyOwnedByYou):
            s3.create_bucket(Bucket=BUCKET)
    has_bucket = True


def get(key):
    """Returns the text of an object and the headers for a write that must find it unchanged."""
    try:
        reply = s3.get_object(Bucket=BUCKET, Key=PREFIX + key)
    except s3.exceptions.NoSuchKey:
        return None, {"If-None-Match": "*"}
    return reply["Body"].read().decode(errors="replace"), {"If-Match": reply["ETag"]}


def ensure_conditional_writes():
    """A store that ignores conditions has promised nothing, and must not be blamed for the updates that it loses."""
    global must_try_conditions
    if must_try_conditions:
        Operation().put("conditions", 0)
        try:
            Operation().put("conditions", 1, {"If-Match": '"0123456789abcdef0123456789abcdef"'})
        except botocore.exceptions.ClientError as error:
            if code_of(error) not in CONFLICTS | {"NotImplemented"}:
                raise
            must_try_conditions = code_of(error) not in CONFLICTS
        if must_try_conditions:
            give_up("the store has no conditional writes: leave cas, append and the counter out of `supports`")


def decoded(text):
    """Returns a stored integer. Anything else stays a string, so that a checker sees it."""
    return int(text) if text and text.removeprefix("-").isdecimal() else text


class Operation:
    """One operation. Until it calls `put` or deletes, it has certainly had no effect."""

    may_have_written = False

    def put(self, key, value, unchanged=None):
        conditions.clear()
        conditions.update(unchanged or {})
        self.may_have_written = True
        s3.put_object(Bucket=BUCKET, Key=PREFIX + key, Body=str(value).encode())

    def perform(self, name, value):
        if name == "primaries":
            return []
        create_bucket()
        if name == "ready":
            get("ready")
            return None
        ensure_conditional_writes()
        if name == "set-add":
            self.put(f"set/{value}", value)
        elif name == "set-read":
            pages = s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{PREFIX}set/")
            return [decoded(found["Key"].rpartition("/")[2]) for page in pages for found in page.get("Contents", [])]
        elif name == "counter-add":
            text, unchanged = get("counter")
            self.put("counter", int(text or 0) + value, unchanged)
        elif name == "counter-read":
            return decoded(get("counter")[0] or "0")
        else:
            return self.on_key(name, *value)
        return None

    def on_key(self, name, key, argument):
        if name in ("write", "write-text"):
            return self.put(key, argument)
        if name == "delete":
            self.may_have_written = True
            s3.delete_object(Bucket=BUCKET, Key=PREFIX + key)
            return None
        text, unchanged = get(key)
        if name == "append":
            return self.put(key, f"{text},{argument['id']}" if text else argument["id"], unchanged)
        if name == "cas":
            if decoded(text) != argument[0]:
                raise Fail("precondition")
            return self.put(key, argument[1], unchanged)
        if name == "read" and key.startswith("log-"):
            return [key, {"values": text.split(",") if text else []}]
        return [key, decoded(text) if name == "read" else text]


def is_certain(error):
    """Returns whether the error of a write says that it has had no effect. That of a retry never does."""
    unsent = (botocore.exceptions.EndpointConnectionError, botocore.exceptions.ConnectTimeoutError)
    if isinstance(error, unsent):
        return not HAS_RETRIES
    return code_of(error) in CERTAIN_ERRORS and not error.response.get("ResponseMetadata", {}).get("RetryAttempts")


@classified
def perform(session, name, value):
    operation = Operation()
    try:
        with deadline(session, name):
            return operation.perform(name, value)
    except (botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError, TimedOut) as error:
        message = reason_of(error)
        if operation.may_have_written and not is_certain(error):
            raise Unknown(message) from None
        time.sleep(0 if code_of(error) in CONFLICTS else 0.1)
        raise Fail(message) from None


session.serve(perform)
