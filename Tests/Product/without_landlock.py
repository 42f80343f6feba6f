"""Runs a program as on a kernel without Landlock: without_landlock.py PROGRAM ARGUMENT..."""

import ctypes
import errno
import os
import struct
import sys

LOAD, SKIP_UNLESS, RETURN, LANDLOCK_CREATE_RULESET = 0x20, 0x15, 0x06, 444
REFUSE, ALLOW = 0x00050000, 0x7FFF0000
SET_SECCOMP, FILTER, SET_NO_NEW_PRIVS = 22, 2, 38

steps = [
    (LOAD, 0, 0, 0),
    (SKIP_UNLESS, 0, 1, LANDLOCK_CREATE_RULESET),
    (RETURN, 0, 0, REFUSE | errno.ENOSYS),
    (RETURN, 0, 0, ALLOW),
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
assert prctl(SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0
assert prctl(SET_SECCOMP, ctypes.c_ulong(FILTER), struct.pack("HP", len(steps), ctypes.addressof(code))) == 0
os.execvp(sys.argv[1], sys.argv[1:])
