/// Keeps a program from Unix sockets where Landlock cannot. A local server trusts the user at the other end of such a socket.
#ifndef SOCKET_FILTER_H
#define SOCKET_FILTER_H

/// From now on, this process and its children cannot create a Unix socket that could reach a server. A connected pair from
/// socketpair still works. It also sets PR_SET_NO_NEW_PRIVS. Returns 0, or -1 and errno.
int refuse_unix_sockets(void);

#endif
