#include "CFiles.h"

#include <fcntl.h>
#include <limits.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

const int gaia_open_path_only = O_PATH;

int gaia_open_beneath(int directory, const char *path, int flags) {
    struct open_how how = {
        .flags = (uint64_t)(unsigned)flags | O_CLOEXEC,
        .resolve = RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS | RESOLVE_NO_SYMLINKS,
    };
    return (int)syscall(SYS_openat2, directory, path, &how, sizeof how);
}

int gaia_rename_if_absent(int old_directory, const char *old_name, int new_directory, const char *new_name) {
    return renameat2(old_directory, old_name, new_directory, new_name, RENAME_NOREPLACE);
}

ssize_t gaia_copy_range(int input, int64_t input_offset, int output, int64_t output_offset, size_t bytes_max) {
    return copy_file_range(input, &input_offset, output, &output_offset, bytes_max, 0);
}

int gaia_allocate(int descriptor, int64_t bytes) { return fallocate(descriptor, 0, 0, bytes); }

int gaia_set_attribute(int descriptor, const char *name, const void *value, size_t count) {
    return fsetxattr(descriptor, name, value, count, 0);
}

ssize_t gaia_get_attribute(int descriptor, const char *name, void *value, size_t capacity) {
    return fgetxattr(descriptor, name, value, capacity);
}

int gaia_remove_attribute(int descriptor, const char *name) { return fremovexattr(descriptor, name); }

ssize_t gaia_get_attribute_at(int directory, const char *entry, const char *name, void *value, size_t capacity) {
    // Linux has getxattrat only from 6.13 on.
    char path[PATH_MAX];
    snprintf(path, sizeof path, "/proc/self/fd/%d/%s", directory, entry);
    return lgetxattr(path, name, value, capacity);
}

int gaia_create_unnamed(char *pattern) {
    int descriptor = mkostemp(pattern, O_CLOEXEC);
    if (descriptor >= 0) unlink(pattern);
    return descriptor;
}
