import FleetModel
import FleetStore
import FleetWeb

/// Answers a pull worker's request for jobs.
extension PullAPI {
    /// How often a request claims, if all that it gets are jobs for another release.
    private static let screenedRoundsMax = 100

    /// - Parameter first: the answer to its first try, if that was made.
    /// - Returns: the answer as JSON.
    func claim(_ request: PullRequest, first: PullAnswer? = nil, _ call: HTTPCall) async throws -> String {
        var (request, first) = (request, first)
        let start = ContinuousClock.now
        var answer: PullAnswer
        var rounds = 0
        while true {
            let seen = first == nil ? claims.rounds : nil
            if let given = first.take() { answer = given } else { answer = try await claims.claim(request) }
            request.poll = answer.poll
            if let time = call.wait.map({ $0 - start.duration(to: .now) }), time > .zero, answer.jobs.isEmpty,
                answer.status != "draining"
            {
                if let later = try await claims.wait(request, as: answer.worker, atMost: time, seen: seen, call) {
                    answer = later
                } else if !call.disconnect.hasHappened {
                    // The worker's status may have changed meanwhile, or its epoch has ended.
                    answer = try await claims.claim(request)
                }
            }
            if answer.jobs.isEmpty { break }
            answer.jobs = try await screen.runnable(answer.jobs, of: request.caller)
            rounds += 1
            if !answer.jobs.isEmpty || rounds == Self.screenedRoundsMax || call.disconnect.hasHappened { break }
        }
        if call.disconnect.hasHappened, !answer.jobs.isEmpty {
            // If this fails, the client gets the jobs when it repeats the request, or they are rescued after its lease.
            try await store.withdraw(answer.claims, of: request)
            throw Problem.badRequest("the client closed its side of the connection, so it gets no jobs")
        }
        return #"{"status":"\#(answer.status)","jobs":\#(Self.list(answer.jobs.map(\.document)))}"#
    }
}
