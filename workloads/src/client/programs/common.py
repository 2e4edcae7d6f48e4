# The part that the bundled programs share. It follows deposed_client.py.
# Arguments: ADDRESS PORT TIMEOUT_MS OPERATIONS
import contextlib
import signal

HOST, PORT, TIMEOUT = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]) / 1000
OPERATIONS = sys.argv[4].split(",")
STATUS_TIMEOUT = 1.4


class TimedOut(BaseException):
    """The end of an operation's time. It is no `Exception`, so that no driver catches it and tries again."""


def raise_timed_out(*_):
    raise TimedOut("timed out")


@contextlib.contextmanager
def deadline(session, operation):
    """Limits the time of an operation, with all its requests and the driver's retries."""
    signal.signal(signal.SIGALRM, raise_timed_out)
    is_status_query = operation in ("ready", "primaries")
    # The timer repeats, since a driver may wait for the server again while it cleans up.
    signal.setitimer(signal.ITIMER_REAL, STATUS_TIMEOUT if is_status_query else max(TIMEOUT, session.patience - 0.5), 0.1)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


def exit_without_driver(package):
    sys.exit(f"this client needs its driver on the machine where it runs: apt-get install {package}")


def setting(name, default=None):
    return session.settings.get(name) or default


def flag(name):
    """Returns a setting that is `true` or `false`, or else `None`."""
    if setting(name) not in ("true", "false", None):
        give_up(f"setting `{name}` is `{setting(name)}`, but must be true or false")
    return {"true": True, "false": False}.get(setting(name))


def give_up(reason):
    """Ends the run with an error in the description. A line without an `id` is no reply, and is shown as it is."""
    session._send({"error": reason})
    sys.exit(reason)


def certain_errors():
    return set(setting("certain_errors", "").replace(",", " ").split())


def bracketed(host):
    return f"[{host}]" if ":" in host else host
