import AddressPolicy
import Dispatch
import Synchronization
import SystemThreads

/// Resolves names with `IPAddress.lookUp`. That call blocks, so it runs on a few threads. One job can use only some of the threads
/// and some of the queue, because a page can name many hosts whose name server never answers.
final class NameResolver: Sendable {
    private struct Request: Sendable {
        let host: String
        let job: ObjectIdentifier
        let deadline: ContinuousClock.Instant
        let answer: @Sendable ([IPAddress]) -> Void
    }

    private final class Shared: Sendable {
        struct State {
            var requests: [Request] = []
            /// The job of each lookup that runs.
            var running: [ObjectIdentifier] = []
            var isClosed = false

            /// Takes the first request whose job may have another thread.
            mutating func next() -> Request? {
                let index = requests.firstIndex { request in running.count { $0 == request.job } < threadsPerJob }
                guard let index else { return nil }
                running.append(requests[index].job)
                return requests.remove(at: index)
            }

            func hasRoom(for job: ObjectIdentifier, waitingMax: Int) -> Bool {
                requests.count < waitingMax && requests.count { $0.job == job } < waitingPerJob
            }
        }
        let state = Mutex(State())
        /// Signalled once for each request, and once for each thread when it must end.
        let signal = DispatchSemaphore(value: 0)
    }

    static let threadsPerJob = 4
    /// As many as a job's connections. Their limit is not enough, because a request stays after its connection is closed.
    static let waitingPerJob = 256

    private let shared = Shared()
    private let threads: Int
    private let waitingMax: Int

    /// - Parameter lookUp: returns the addresses of a name, most preferred first. It can block.
    init(
        threads: Int, waitingMax: Int, lookUp: @escaping @Sendable (String) -> [IPAddress] = NameResolver.addresses
    ) {
        self.threads = threads
        self.waitingMax = waitingMax
        for _ in 0..<threads { startThread(named: "egress-names") { [shared] in Self.serve(shared, lookUp) } }
    }

    deinit { close() }

    /// Calls `answer` on one of the threads; without addresses if there are none. Returns false if too many requests wait.
    ///
    /// - Parameters:
    ///   - job: identifies the job that asks.
    ///   - deadline: if no thread is free until then, the request is dropped without an answer.
    func resolve(
        _ host: String, for job: ObjectIdentifier, until deadline: ContinuousClock.Instant,
        _ answer: @escaping @Sendable ([IPAddress]) -> Void
    ) -> Bool {
        let isTaken = shared.state.withLock { state in
            if !state.hasRoom(for: job, waitingMax: waitingMax) { state.requests.removeAll { $0.deadline <= .now } }
            guard !state.isClosed, state.hasRoom(for: job, waitingMax: waitingMax) else { return false }
            state.requests.append(Request(host: host, job: job, deadline: deadline, answer: answer))
            return true
        }
        if isTaken { shared.signal.signal() }
        return isTaken
    }

    /// Ends the threads after their current request.
    func close() {
        let isFirst = shared.state.withLock { state in
            defer {
                state.isClosed = true
                state.requests = []
            }
            return !state.isClosed
        }
        if isFirst { for _ in 0..<threads { shared.signal.signal() } }
    }

    private static func serve(_ shared: Shared, _ lookUp: (String) -> [IPAddress]) {
        while !shared.state.withLock({ $0.isClosed }) {
            shared.signal.wait()
            // A request that had to wait for its job has used up its signal, so the thread goes on until it finds none.
            while let request = shared.state.withLock({ $0.next() }) {
                if request.deadline > .now { request.answer(lookUp(request.host)) }
                shared.state.withLock { state in
                    if let index = state.running.firstIndex(of: request.job) {
                        state.running.remove(at: index)
                    }
                }
            }
        }
    }

    /// The browser gets the same error for a failed lookup as for a name without addresses.
    @Sendable static func addresses(of host: String) -> [IPAddress] { (try? IPAddress.lookUp(host)) ?? [] }
}

/// Without its threads the proxy would silently block everything, so a failure to start one is fatal.
private func startThread(named name: String, _ body: @escaping @Sendable () -> Void) {
    do { try SystemThread.start(name, body) } catch {
        preconditionFailure("cannot start a thread of the egress proxy: \(error)")
    }
}
