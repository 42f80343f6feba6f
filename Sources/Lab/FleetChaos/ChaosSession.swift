import CurlClient
import FleetModel
import FleetStack
import FleetStore
import PullWorkersFeature
import SessionsFeature

/// The pull worker of a run. It takes session tasks and ordinary pull jobs, and reports their effects to the target.
package struct ChaosSession: Sendable {
    static let subsystems = [Workload.pulledType.subsystem, SessionTask.type.subsystem]

    private let name, target, token: String
    private let urls: [String]
    private let curl = CurlMulti()

    /// - Parameters:
    ///   - target: the URL of the run's target.
    ///   - urls: the `gaia web` processes, the preferred one first.
    package init(name: String, target: String, urls: [String], token: String) {
        (self.name, self.target, self.urls, self.token) = (name, target, urls, token)
    }

    /// Works until its task is cancelled.
    package func run() async throws {
        var client = PullClient(urls: urls, token: token, curl: curl)
        // If one `gaia web` hangs, a renewal can still reach the other within the lease.
        client.web.timeout = ChaosOptions.lease / 2
        var profile = PullProfile(name: name, host: "chaos", subsystems: Self.subsystems)
        (profile.slots, profile.lesson) = (20, String(name.prefix { $0 != "." }))
        let loop = PullLoop(client, profile) { try await handle($0, $1) }
        try await withCleanup(loop.run, cleanup: curl.close)
    }

    private func handle(_ job: JSONValue, _ lease: PullLoop.Lease) async throws {
        if job["type"]?.string == StepsWork.pulledType.name {
            return try await Steps(session: self, job: job, lease: lease).run()
        }
        // The instructions of a task are the payload of a pull job.
        let work = try job["payload"]?["instructions"]?.string.map { try JSONValue(Array($0.utf8)) } ?? job["payload"]
        guard let key = job["key"]?.string, let token = job["token"]?.int, let attempt = job["attempt"]?.int,
            let milliseconds = work?["ms"]?.int, let failures = work?["failures"]?.int,
            let nonce = work?["nonce"]?.string
        else { throw ChaosError("a claim returned a job that the run did not enqueue: \(job.text())") }
        let group = work?["group"]?.string
        func report(_ step: EffectReport.Step) async throws -> String? {
            try await send(EffectReport(step: step, key: key, token: Int64(token), nonce: nonce, group: group), lease)
        }
        var failure = group == nil ? nil : try await report(.begin)
        if failure == nil {
            try await Task.sleep(for: .milliseconds(milliseconds))
            guard try await lease.send(.progress, job, ["note": .string("attempt \(attempt)")]) else { return }
            failure = try await report(.effect) ?? (attempt <= failures ? "fails on purpose" : nil)
        }
        try await lease.send(failure == nil ? .complete : .fail, job, failure.map { ["message": .string($0)] } ?? [:])
    }

    /// Reports an effect. Returns why that failed, or nil.
    private func send(_ report: EffectReport, _ lease: PullLoop.Lease) async throws -> String? {
        try await lease.awaitValid()
        do {
            let status = try await report.send(to: target, with: curl)
            return status == 200 ? nil : "the target answered \(status)"
        } catch {
            return "the target did not answer: \(error)"
        }
    }

    /// One attempt of a job of a ``Pipeline``.
    private struct Steps: StepWorker {
        let session: ChaosSession
        let job: JSONValue
        let lease: PullLoop.Lease

        private var token: Int64 { Int64(job["token"]?.int ?? 0) }

        func run() async throws {
            let work = try PayloadCoding.decode(StepsWork.self, from: Array((job["payload"] ?? .null).text().utf8))
            do {
                try await lease.send(.complete, job, ["output": .string(work.perform(on: self, token: token))])
            } catch is JobSuspension {
                try await lease.send(.suspend, job)
            } catch let failure as JobFailure {
                // A step that has begun and has no result makes the job indeterminate, whatever the kind.
                let kind = failure.kind == .permanent ? "permanent" : "transient"
                try await lease.send(
                    .fail, job,
                    ["kind": .string(kind), "code": .string(failure.code), "message": .string(failure.message)])
            } catch let failure as PullClient.Failure where failure.code == .staleToken {
                // Another attempt has the job.
            }
        }

        func effect(_ name: String, isRepeatable: Bool, doubt: Pipeline.Doubt) async throws {
            if job["steps"]?[name]?["state"]?.string == "succeeded" { return }
            if !isRepeatable, try await lease.step("start", name, of: job)["state"]?.string != "started" { return }
            try await doubt.around(isRepeatable: isRepeatable) {
                let report = EffectReport(step: .effect, key: job["key"]?.string ?? "", token: token, stepName: name)
                let failure = try await session.send(report, lease)
                if let failure { throw JobFailure(.transient, code: "target", message: failure) }
            }
            try await lease.step("record", name, of: job)
        }

        func undoableEffect(_ name: String) async throws {
            throw JobFailure(.permanent, code: "chaos", message: "only Swift workers run the step '\(name)'")
        }

        func sleep(_ name: String, for time: Duration) async throws {
            _ = try await wait("sleep", name, ["for_ms": .number(Double(time.milliseconds))])
        }

        func signal(_ name: String) async throws -> String {
            try await wait("signal", name, ["signal": .string(Pipeline.go.name)])
        }

        func call(_ name: String, _ work: StepsWork, key: String) async throws -> String {
            let child: [String: JSONValue] = [
                "type": .string(StepsWork.pulledType.name), "key": .string(key),
                "payload": try JSONValue(Array(PayloadCoding.encode(work).utf8)),
            ]
            return try await wait("call", name, ["job": .object(child)])
        }

        private func wait(_ action: String, _ name: String, _ members: [String: JSONValue]) async throws -> String {
            let step =
                if let step = job["steps"]?[name], step["state"]?.string == "succeeded" { step } else {
                    try await lease.step(action, name, of: job, members)
                }
            switch step["state"]?.string {
            case "succeeded": return step["output"]?.string ?? ""
            case "waiting":
                if Int.random(in: 0..<4) == 0 {
                    // A copy of the request that arrives late, when the wait may be over. Nobody reads its answer.
                    try await Task.sleep(for: .milliseconds(600))
                    try await lease.step(action, name, of: job, members)
                }
                throw JobSuspension()
            default: throw JobFailure(.permanent, code: "chaos", message: "a wait has failed: \(step.text())")
            }
        }
    }
}
