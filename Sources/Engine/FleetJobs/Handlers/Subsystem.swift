/// A group of job types that share a queue and resources, such as a connection pool.
///
/// Implement it if your handlers share something that must be closed at the end. Otherwise, pass the ``JobDefinition`` values to
/// the worker.
public protocol Subsystem: Sendable {
    /// The job types and their handlers.
    var definitions: [JobDefinition] { get }

    /// The maximum number of jobs that a worker can run at once, if each needs something limited, such as a browser tab. The
    /// worker does not lend these slots to other subsystems, and does not prefetch more jobs than this. Nil if only the settings
    /// limit the number.
    var slotLimit: Int? { get }

    /// Current problems, such as "127.0.0.1:80 gets no calls for 4 s". `gaia status` and `gaia top` show the first ten, each cut
    /// to 200 characters. While there are any, the subsystem's health is `warn`.
    var notices: [String] { get }

    /// The resources in use, such as "3 browsers", in up to 200 characters. `gaia status` shows it.
    var resourceSummary: String? { get }

    /// Background work, such as refreshing a cache. The worker starts it before the first job, and cancels it after the last one,
    /// before ``close()``. It can return earlier. The default does nothing.
    func run() async

    /// Releases all resources. The worker calls it once: after the last job has ended, or if it cannot start.
    func close() async
}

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

extension Subsystem {
    /// No limit of its own.
    public var slotLimit: Int? { nil }
    /// No problems.
    public var notices: [String] { [] }
    /// Nothing to show.
    public var resourceSummary: String? { nil }
    /// Does nothing.
    public func run() async {}
}

extension [any Subsystem] {
    /// Runs `body` while the subsystems do their background work. Then it stops and closes one after the other, so that a
    /// subsystem can use the later ones until it is closed.
    package func running(_ body: () async throws -> Void) async throws {
        guard let last else { return try await body() }
        try await [last].closing {
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { await last.run() }
                defer { group.cancelAll() }
                try await Array(dropLast()).running(body)
            }
        }
    }

    /// Runs `body`, and then closes the subsystems in their order, also if it throws.
    package func closing<Value>(_ body: () async throws -> Value) async throws -> Value {
        try await withCleanup(body, cleanup: { for subsystem in self { await subsystem.close() } })
    }
}
