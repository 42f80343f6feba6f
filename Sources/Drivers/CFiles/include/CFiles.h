/// System calls on files that glibc or Swift's Glibc module lacks. Pointers need to be valid only during the call.
/// Every function that can fail returns -1 and sets errno, unless it says otherwise.
#ifndef CFILES_H
#define CFILES_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/// O_PATH: the descriptor refers to a place in the file system, and the file is not opened.
extern const int gaia_open_path_only;

/// Opens `path` under `directory` with openat2(2). O_CLOEXEC is added. It fails with EXDEV if the path leaves the directory, with
/// ELOOP at a symbolic link, and with EAGAIN if a concurrent rename kept the kernel from checking.
int gaia_open_beneath(int directory, const char *_Nonnull path, int flags);

/// Creates a file with mkostemp(3), which changes `pattern`, and removes its name. Returns its descriptor, close-on-exec.
int gaia_create_unnamed(char *_Nonnull pattern);

/// renameat2(2) with RENAME_NOREPLACE: EEXIST if the new name exists.
int gaia_rename_if_absent(
    int old_directory, const char *_Nonnull old_name, int new_directory, const char *_Nonnull new_name);

/// copy_file_range(2). Returns the bytes copied, 0 at the end of the input. The descriptors' own positions do not change.
ssize_t gaia_copy_range(int input, int64_t input_offset, int output, int64_t output_offset, size_t bytes_max);

/// fallocate(2) from the beginning of a file. EOPNOTSUPP if the file system does not support it.
int gaia_allocate(int descriptor, int64_t bytes);

/// fsetxattr(2), fgetxattr(2) and fremovexattr(2): extended attributes.
int gaia_set_attribute(int descriptor, const char *_Nonnull name, const void *_Nonnull value, size_t count);
ssize_t gaia_get_attribute(int descriptor, const char *_Nonnull name, void *_Nonnull value, size_t capacity);
int gaia_remove_attribute(int descriptor, const char *_Nonnull name);

/// Reads an attribute of a directory's entry without opening it. A symbolic link is not followed.
ssize_t gaia_get_attribute_at(
    int directory, const char *_Nonnull entry, const char *_Nonnull name, void *_Nonnull value, size_t capacity);

#endif
