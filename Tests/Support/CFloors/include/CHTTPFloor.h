/* A slow HTTP server and a minimal client for it. The benchmarks compare the HTTP client of the fleet with them. Both support
   only what the benchmark needs. */
#ifndef GAIA_CHTTPFLOOR_H
#define GAIA_CHTTPFLOOR_H

#include <stdint.h>

typedef struct gaia_delay_server gaia_delay_server;

/* Listens on a free port of 127.0.0.1 and answers every GET with 200 and two bytes after delay_ms. One thread serves all
   connections with epoll. Raises the soft limit for open files to the hard limit, because both ends of each connection are in
   this process. Returns NULL and sets errno on failure. */
gaia_delay_server *gaia_delay_server_start(int delay_ms);
uint16_t gaia_delay_server_port(const gaia_delay_server *server);
/* Connections accepted so far. */
long gaia_delay_server_accepted(const gaia_delay_server *server);
/* Waits for the thread, closes all connections, frees the server. */
void gaia_delay_server_stop(gaia_delay_server *server);

/* Opens `calls` connections to 127.0.0.1, sends one GET over each and waits for all answers. Then it does the same again over
   the same connections. Blocks for timeout_ms at most. seconds[0] is the time of the first round, seconds[1] of the second.
   Returns the number of answers with status 200 in both rounds, or -1 and errno. */
int gaia_http_floor(uint16_t port, int calls, int timeout_ms, double seconds[2]);

#endif
