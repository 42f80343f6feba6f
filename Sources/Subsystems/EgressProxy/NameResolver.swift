import AddressPolicy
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

    private struct State {
        var requests: [Request] = []
        /// The job of each lookup that runs.
        var running: [ObjectIdentifier] = []
        var threads = 0
        var isClosed = false

        /// Takes the first request whose job may have another thread. The calling thread must end if there is none.
        mutating func next() -> Request? {
            let index = requests.firstIndex { request in running.count { $0 == request.job } < threadsPerJob }
            guard let index else {
                threads -= 1
                return nil
            }
            running.append(requests[index].job)
            return requests.remove(at: index)
        }

        func hasRoom(for job: ObjectIdentifier, waitingMax: Int) -> Bool {
            requests.count < waitingMax && requests.count { $0.job == job } < waitingPerJob
        }
    }

    static let threadsPerJob = 4
    /// As many as a job's connections. Their limit is not enough, because a request stays after its connection is closed.
    static let waitingPerJob = 256

    private let state = Mutex(State())
    private let threads: Int
    private let waitingMax: Int
    private let lookUp: @Sendable (String) -> [IPAddress]

    /// - Parameter lookUp: returns the addresses of a name, most preferred first. It can block.
    init(
        threads: Int, waitingMax: Int, lookUp: @escaping @Sendable (String) -> [IPAddress] = NameResolver.addresses
    ) {
        self.threads = threads
        self.waitingMax = waitingMax
        self.lookUp = lookUp
    }

    /// Calls `answer` on one of the threads; without addresses if there are none. Returns false if too many requests wait, or if
    /// the system refuses the first thread.
    ///
    /// - Parameters:
    ///   - job: identifies the job that asks.
    ///   - deadline: if no thread is free until then, the request is dropped without an answer.
    func resolve(
        _ host: String, for job: ObjectIdentifier, until deadline: ContinuousClock.Instant,
        _ answer: @escaping @Sendable ([IPAddress]) -> Void
    ) -> Bool {
        state.withLock { state in
            if !state.hasRoom(for: job, waitingMax: waitingMax) { state.requests.removeAll { $0.deadline <= .now } }
            guard !state.isClosed, state.hasRoom(for: job, waitingMax: waitingMax) else { return false }
            if state.threads < threads {
                do {
                    try SystemThread.start("egress-names") { self.serve() }
                    state.threads += 1
                } catch {
                    // A thread that runs already can take the request later.
                    if state.threads == 0 { return false }
                }
            }
            state.requests.append(Request(host: host, job: job, deadline: deadline, answer: answer))
            return true
        }
    }

    /// The threads end after their current request.
    func close() {
        state.withLock { state in
            state.isClosed = true
            state.requests = []
        }
    }

    /// Looks up names until none is left that this thread can take.
    private func serve() {
        while let request = state.withLock({ $0.next() }) {
            if request.deadline > .now { request.answer(lookUp(request.host)) }
            state.withLock { state in
                if let index = state.running.firstIndex(of: request.job) { state.running.remove(at: index) }
            }
        }
    }

    /// The browser gets the same error for a failed lookup as for a name without addresses.
    @Sendable static func addresses(of host: String) -> [IPAddress] { (try? IPAddress.lookUp(host)) ?? [] }
}
