/// Frees address space that the fork server does not need.
#ifndef UNUSED_LIBRARIES_H
#define UNUSED_LIBRARIES_H

/// Unmaps the shared libraries that neither the fork server nor its supervisors call. The process must have one thread, and all
/// functions must be bound already (LD_BIND_NOW). It must fork with `_Fork` and end with `_exit`, because the libraries' fork and
/// exit handlers are unmapped too.
void unmap_unused_libraries(void);

#endif
