/// # RootedFiles
///
/// Access to files that cannot leave the allowed directories: the kernel resolves every path under a root that an operator has
/// allowed.
///
/// ```
///  "data:lessons/1.json" ──RootedPath──▶ FileRoots ──openat2, under the root──▶ RootedDirectory ──*at calls──▶ entry
///                                                                                    │
///                     FileThreads: blocking steps off the cooperative pool           ├──▶ RegularFile (read in pieces)
///                                                                                    └──▶ AtomicFile (temporary, rename)
/// ```
///
/// Security never depends on checking the text of a path; the text is only normalised. The kernel refuses to resolve a path that
/// leaves the root, whatever other processes rename meanwhile (`RESOLVE_BENEATH`). The opened file is then checked by its
/// descriptor: only directories, and regular files with a single hard link, are allowed.
///
/// Subsystems reach roots through the module `Roots`, which uses this one for those that are directories.
///
/// All calls here block, except those marked `async`. Run them with ``FileThreads``.
package enum RootedFiles {
    /// How many bytes are read or written at a time. A file of any size needs only a few times this much memory.
    package static let pieceBytes = 64 << 10

    /// Names with this prefix are reserved for the fleet's own files, such as temporary files and journals. Paths in jobs cannot
    /// contain them, and listings hide them.
    package static let reservedPrefix = ".gaia-"
}
