// What Common.c needs from Linux.c or Darwin.c.
#include "CPlatform.h"

/// The stack of a thread that asks for no size; 0 for the system's default.
extern const size_t gaia_default_stack_bytes;

/// It has an entry for each open descriptor of this process.
extern const char *const gaia_descriptor_directory;

void gaia_name_this_thread(const char *name);

/// Sets the members that POSIX has no call for.
void gaia_add_kernel_usage(struct gaia_usage *usage);
