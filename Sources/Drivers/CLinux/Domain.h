/// Isolates processes of the same user from each other with Landlock, and confines their files.
#ifndef DOMAIN_H
#define DOMAIN_H

#include <stdbool.h>

/// Moves this process and its future children into a new Landlock domain, as strong as `gaia_domain_strength` says. The process
/// must have set PR_SET_NO_NEW_PRIVS. It makes only system calls, so a vfork child can call it. Returns 0, or -1 and errno.
int enter_domain(void);

/// The same, but the domain also allows only the files of these rules, which come from `gaia_rules_create`.
int enter_rules(int rules);

/// Whether such rules also decide to which Unix sockets a process can connect.
bool rules_cover_sockets(void);

#endif
