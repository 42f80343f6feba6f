/// What the worker and its fork server both do with the private directories of runs.
#ifndef GAIA_RUN_DIRECTORIES_H
#define GAIA_RUN_DIRECTORIES_H

#include <stdbool.h>

/// The name of each such directory begins with this.
#define GAIA_RUN_PREFIX "gaia-run-"

/// Removes everything under an open directory, as far as it can.
void gaia_run_directory_empty(int directory);

/// Removes the directories in `parent` that belong to this user, and that no process has locked.
void gaia_run_directories_sweep(const char *_Nonnull parent);

/// Whether this process can give a program its own /etc/passwd and /etc/group. That needs CAP_SYS_ADMIN.
bool gaia_can_mount_users(void);

/// Enters a new mount namespace, in which the files `passwd` and `group` of a directory replace those of /etc. Returns 0, or -1
/// and errno.
int gaia_mount_users(const char *_Nonnull directory);

#endif
