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
