/// Accepts connections on 127.0.0.1 and finds out which user opened them. Swift's Glibc module has neither accept4 nor netlink.
#ifndef GAIA_LOOPBACK_H
#define GAIA_LOOPBACK_H

#include <stdint.h>

/// Finds the user who opened the other end of a TCP connection over 127.0.0.1, by both ports. Returns 0, or -1 and errno (ENOENT:
/// the connection is gone).
int gaia_peer_user(uint16_t their_port, uint16_t our_port, uint32_t *_Nonnull user);

#endif
