#include "CProfiler.h"

#include <gperftools/malloc_extension.h>
#include <stdlib.h>
#include <sys/mman.h>

// tcmalloc sets this variable from TCMALLOC_SAMPLE_PARAMETER when it is loaded, and has no function that changes it later. The
// reference is weak, so a version that hides the variable still works with the environment variable.
namespace FLAG__namespace_do_not_use_directly_use_DECLARE_int64_instead {
extern int64_t FLAGS_tcmalloc_sample_parameter __attribute__((weak));
}

// A thread decides at its first allocation when it takes its first sample. So this must run before any thread starts.
__attribute__((constructor)) static void sample_heap(void) {
    int64_t *bytes = &FLAG__namespace_do_not_use_directly_use_DECLARE_int64_instead::FLAGS_tcmalloc_sample_parameter;
    if (bytes != nullptr && getenv("TCMALLOC_SAMPLE_PARAMETER") == nullptr) *bytes = 2 << 20;
}

// Each thread keeps freed memory in a cache, by default up to 32 MB for all threads. These caches fill over hours, and each object in them
// keeps a whole page in use. So a process with a level heap would seem to leak. With this limit, a thread keeps at most about 512 KB.
__attribute__((constructor)) static void limit_thread_caches(void) {
    if (getenv("TCMALLOC_MAX_TOTAL_THREAD_CACHE_BYTES") != nullptr) return;
    MallocExtension::instance()->SetNumericProperty("tcmalloc.max_total_thread_cache_bytes", 2 << 20);
}

extern "C" void _swift_stdlib_overrideUnsafeArgvArgc(char **arguments, int count);

// Swift looks for the program's arguments next to the environment. tcmalloc sets a variable when it is loaded, which moves the
// environment, so Swift would find no arguments.
__attribute__((constructor)) static void keep_arguments(int count, char **arguments) {
    _swift_stdlib_overrideUnsafeArgvArgc(arguments, count);
}

int gaia_profile_file(void) { return memfd_create("profile", MFD_CLOEXEC); }

int gaia_heap_samples(void *context, void (*each)(void *, size_t, const uintptr_t *, size_t)) {
    int period = 0;
    void **entries = MallocExtension::instance()->ReadStackTraces(&period);
    if (entries == nullptr) return 0;
    // An entry has a count, their total size, the depth and the stack. A count of 0 ends the list.
    for (auto entry = reinterpret_cast<uintptr_t *>(entries); entry[0] != 0; entry += 3 + entry[2])
        for (uintptr_t index = 0; index < entry[0]; index++) each(context, entry[1] / entry[0], entry + 3, entry[2]);
    delete[] entries;
    return period;
}

size_t gaia_allocator_bytes(const char *property) {
    size_t bytes = 0;
    MallocExtension::instance()->GetNumericProperty(property, &bytes);
    return bytes;
}
