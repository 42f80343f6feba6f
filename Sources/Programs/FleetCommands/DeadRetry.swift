import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStatus
import FleetStore

extension DeadCommand.Retry {
    func stoppedJob(_ loaded: FleetConfiguration) async throws -> JobIdentity? {
        let jobs = try await loaded.perform(FindJobs(target, in: nil)).jobs
        let states = [JobState.discarded, .cancelled, .indeterminate].map(\.rawValue)
        return try JobCommand.only(jobs.filter { states.contains($0["state"]?.string ?? "") }, target)
    }

    func retry(cause: String, patch: RawJSON?, _ loaded: FleetConfiguration) async throws {
        guard options.payload == nil, options.steps.isEmpty else {
            throw ProcessFailure(.usage, "--payload and --repeat are for a single job; a group takes only --patch")
        }
        guard canary == nil else {
            throw ProcessFailure(.usage, "a group of jobs always runs in waves of 1, 5, 25 … jobs; remove --canary")
        }
        let counted = try await loaded.count("retry", cause: cause, patch: patch)
        let example = try await differences(in: cause, patch: patch, loaded)
        let plan: [String] = ["\(counted.title)."] + counted.findings + example + [counted.effect]
        guard try options.consent.allows(plan) else { return }
        Terminal.print("\(Format.jobs(try await loaded.complete(counted, patience: within).changed)) retried")
    }

    /// What a patch changes in one job of a cause.
    private func differences(in cause: String, patch: RawJSON?, _ loaded: FleetConfiguration) async throws -> [String] {
        guard let patch, let first = try await loaded.perform(ListJobs(["cause": cause], limit: 1)).jobs.first else {
            return []
        }
        let job = JobIdentity(subsystem: first.subsystem, key: first.key)
        let differences = try await loaded.perform(PlanJobRetry(job, patch: patch)).differences
        return differences.isEmpty ? [] : ["For example, in \(job):"] + differences.map { "  \($0)" }
    }

    func retryMessages(_ loaded: FleetConfiguration) async throws {
        let count = try await loaded.dead(target, limit: 1).messages
        guard options.payload == nil, options.patch == nil, options.steps.isEmpty else {
            throw ProcessFailure(.refused, "a message cannot be changed, and has no steps; enqueue a new job instead")
        }
        guard try options.consent.allows(["Publishes again: \(Format.messages(count)), unchanged."]) else { return }
        var done = 0
        if canary != 0 {
            let first = try await loaded.perform(RetryMessages(target, limit: canary ?? 1))
            try await awaitSuccess(of: first, loaded)
            done = first.messages
        }
        if count > done { done += try await loaded.perform(RetryMessages(target, limit: count - done)).messages }
        Terminal.print("\(Format.messages(done)) published again")
    }

    /// Waits until all jobs of the first messages have succeeded.
    private func awaitSuccess(of first: RetryMessages.Answer, _ loaded: FleetConfiguration) async throws {
        defer { Progress.shared.clear() }
        var (waiting, end) = (first.jobs[...], ContinuousClock.now + within)
        while let job = waiting.first {
            let record = try await loaded.perform(FindJobs(job, in: nil)).jobs.first
            let state = JobState(rawValue: record?["state"]?.string ?? "") ?? .queued
            if state == .succeeded {
                (waiting, end) = (waiting.dropFirst(), .now + within)
                continue
            }
            if state == .retrying || state.isFinal {
                let what = state == .cancelled ? "was cancelled" : "failed again (\(state.rawValue))"
                throw ProcessFailure(.workFailed, "\(job) \(what); see: \(shell: "gaia job show \(job)")")
            }
            if try await loaded.perform(ShowStatus(quick: true)).deadLetters > first.left {
                throw ProcessFailure(
                    .workFailed, "a message was dead-lettered again, so the rest was not published; see: gaia dead list"
                )
            }
            guard ContinuousClock.now < end else {
                throw ProcessFailure(
                    .workFailed,
                    "no job has finished within \(Terminal.seconds(within)), so nothing more was retried; "
                        + "check gaia status, or allow more time with --within")
            }
            Progress.shared.show("\(first.jobs.count - waiting.count) of \(first.jobs.count) have succeeded")
            try await Task.sleep(for: .milliseconds(500))
        }
    }
}
