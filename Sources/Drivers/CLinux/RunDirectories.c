#include "RunDirectories.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

static const int opening = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;

/// How many directories are open at once during a removal.
static const int depth_max = 16;

/// A program can nest directories deeper than we have descriptors. So we move the deep ones to the top, for another round.
/// Closes `directory`, and returns whether it has moved any.
static bool empty(int directory, int top, int depth) {
    DIR *stream = fdopendir(directory);
    if (stream == NULL) {
        close(directory);
        return false;
    }
    bool has_moved = false;
    for (struct dirent *entry; (entry = readdir(stream)) != NULL;) {
        const char *name = entry->d_name;
        if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0) continue;
        if (unlinkat(directory, name, 0) == 0 || errno != EISDIR) continue;
        if (unlinkat(directory, name, AT_REMOVEDIR) == 0) continue;
        // Some programs leave read-only directories, such as Go in its cache. Root needs no permission.
        if (geteuid() != 0) fchmodat(directory, name, 0700, 0);
        if (depth == depth_max) {
            char moved[32];
            snprintf(moved, sizeof moved, "deep-%llu", (unsigned long long)entry->d_ino);
            if (renameat(directory, name, top, moved) == 0) has_moved = true;
            continue;
        }
        if (empty(openat(directory, name, opening), top, depth + 1)) has_moved = true;
        unlinkat(directory, name, AT_REMOVEDIR);
    }
    closedir(stream);
    return has_moved;
}

void gaia_run_directory_empty(int directory) {
    fchmod(directory, 0700);
    while (empty(openat(directory, ".", opening), directory, 0)) continue;
}

void gaia_run_directories_sweep(const char *parent) {
    DIR *stream = opendir(parent);
    if (stream == NULL) return;
    for (struct dirent *entry; (entry = readdir(stream)) != NULL;) {
        if (strncmp(entry->d_name, GAIA_RUN_PREFIX, strlen(GAIA_RUN_PREFIX)) != 0) continue;
        int left = openat(dirfd(stream), entry->d_name, opening);
        if (left < 0) continue;
        struct stat status;
        if (fstat(left, &status) == 0 && status.st_uid == geteuid() && flock(left, LOCK_EX | LOCK_NB) == 0) {
            gaia_run_directory_empty(left);
            unlinkat(dirfd(stream), entry->d_name, AT_REMOVEDIR);
        }
        close(left);
    }
    closedir(stream);
}

// MARK: - The user database

int gaia_mount_users(const char *directory) {
    // As a slave, the namespace gets later mounts of the machine, and passes none of its own back.
    if (unshare(CLONE_NEWNS) != 0 || mount(NULL, "/", NULL, MS_REC | MS_SLAVE, NULL) != 0) return -1;
    const char *const targets[] = {"/etc/passwd", "/etc/group"};
    for (size_t index = 0; index < sizeof targets / sizeof *targets; index++) {
        char source[PATH_MAX];
        if (snprintf(source, sizeof source, "%s%s", directory, strrchr(targets[index], '/')) >= PATH_MAX) {
            errno = ENAMETOOLONG;
            return -1;
        }
        if (mount(source, targets[index], NULL, MS_BIND, NULL) != 0) return -1;
    }
    return 0;
}

static void *try_mounting(void *result) {
    *(bool *)result = gaia_mount_users("/etc") == 0;
    return NULL;
}

bool gaia_can_mount_users(void) {
    // A mount namespace belongs to one thread, and ends with it.
    bool can_mount = false;
    pthread_t thread;
    if (pthread_create(&thread, NULL, try_mounting, &can_mount) == 0) pthread_join(thread, NULL);
    return can_mount;
}
