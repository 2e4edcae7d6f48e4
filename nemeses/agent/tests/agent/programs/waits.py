# Waits for 50 ms in one way after another, and prints its monotonic clock before and after each, in ns.
import itertools, select, threading, time

for wait in itertools.cycle([time.sleep, threading.Event().wait, lambda s: select.select([], [], [], s)]):
    before = time.monotonic_ns()
    wait(0.05)
    print(before, time.monotonic_ns(), flush=True)
