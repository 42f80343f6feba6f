/// Notices that programs recognise by their text.
package enum SubsystemNotice {
    /// `gaia doctor` explains how to fix it.
    package static let sharedUser =
        "its programs run as the user of the worker or of its browsers, so they are not fully separated: docs/security.md"
    package static let unconfined =
        "the kernel has no Landlock, so its programs can use all files that their user can: docs/security.md"
    /// The names of the commands follow.
    package static let freeArguments = "jobs can choose the arguments or the directory of these commands:"
    /// The broker's error follows.
    package static let noQueue = "cannot consume from its queue:"
    package static let blockedThreads = "all of Swift's shared threads compute or block"
    /// The key of the job follows.
    package static let stuckDecoding = "decoding or validating a payload does not end, for the job"
    /// The key of the job follows.
    package static let lockedJob = "another transaction keeps jobs locked, such as"
    /// The key of the job and the database's error follow.
    package static let refusedJob = "the database refuses jobs, such as"
}
