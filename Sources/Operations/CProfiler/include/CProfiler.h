// The samples of gperftools, and the names of the functions in them.
#ifndef GAIA_CPROFILER_H
#define GAIA_CPROFILER_H

#include <gperftools/profiler.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/// Creates a file in memory. Returns its descriptor, or -1 with errno.
int gaia_profile_file(void);

/// Calls `each` for every sampled allocation that is not freed yet. The stack has return addresses, innermost first.
///
/// Returns the mean number of bytes between two samples, or 0 if tcmalloc takes no samples.
int gaia_heap_samples(
    void *_Nonnull context,
    void (*_Nonnull each)(void *_Nonnull context, size_t bytes, const uintptr_t *_Nonnull stack, size_t depth));

/// One of the numbers of tcmalloc, such as generic.current_allocated_bytes. They are exact, unlike the samples.
size_t gaia_allocator_bytes(const char *_Nonnull property);

/// Calls `each` for the range of every loaded file with its path, and then for the functions in it with their mangled names.
///
/// Returns NULL, or the reason why it failed.
const char *_Nullable gaia_symbols(
    void *_Nonnull context,
    void (*_Nonnull each)(void *_Nonnull context, uintptr_t start, uintptr_t end, const char *_Nonnull name));

/// The demangler of the Swift runtime. The caller must free the result. NULL if the name is not mangled.
char *_Nullable gaia_demangle_swift(const char *_Nonnull name);

#ifdef __cplusplus
}
#endif

#endif
