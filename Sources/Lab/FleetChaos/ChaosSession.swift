import CurlClient
import FleetModel
import FleetStore
import PullWorkersFeature
import SessionsFeature

/// The pull worker of a run. It takes session tasks and ordinary pull jobs, and reports their effects to the target.
package struct ChaosSession: Sendable {
    static let subsystems = [Workload.pulledType.subsystem, SessionTask.type.subsystem]

    private let name, target, token: String
    private let urls: [String]

    /// - Parameters:
    ///   - target: the URL of the run's target.
    ///   - urls: the `gaia web` processes, the preferred one first.
    package init(name: String, target: String, urls: [String], token: String) {
        (self.name, self.target, self.urls, self.token) = (name, target, urls, token)
    }

    /// Works until its task is cancelled.
    package func run() async throws {
        let curl = CurlMulti()
        var client = PullClient(urls: urls, token: token, curl: curl)
        // If one `gaia web` hangs, a renewal can still reach the other within the lease.
        client.timeout = ChaosOptions.lease / 2
        var profile = PullProfile(name: name, host: "chaos", subsystems: Self.subsystems)
        (profile.slots, profile.lesson) = (20, String(name.prefix { $0 != "." }))
        let loop = PullLoop(client, profile) { try await handle($0, $1, curl) }
        let result: Result<Void, any Error>
        do { result = .success(try await loop.run()) } catch { result = .failure(error) }
        await curl.close()
        try result.get()
    }

    private func handle(_ job: JSONValue, _ lease: PullLoop.Lease, _ curl: CurlMulti) async throws {
        // The instructions of a task are the payload of a pull job.
        let work = try job["payload"]?["instructions"]?.string.map { try JSONValue(Array($0.utf8)) } ?? job["payload"]
        guard let key = job["key"]?.string, let token = job["token"]?.int, let attempt = job["attempt"]?.int,
            let milliseconds = work?["ms"]?.int, let failures = work?["failures"]?.int,
            let nonce = work?["nonce"]?.string
        else { throw ChaosError("a claim returned a job that the run did not enqueue: \(job.text())") }
        let group = work?["group"]?.string
        /// Returns why it failed, or nil.
        func report(_ step: EffectReport.Step) async throws -> String? {
            try await lease.awaitValid()
            let headers = EffectReport.headers(
                step, key: key, token: Int64(token), attempt: attempt, nonce: nonce, group: group)
            do {
                let response = try await curl.perform(
                    CurlRequest(method: "POST", url: "\(target)/effect", headers: headers, timeout: .seconds(20)))
                return response.status == 200 ? nil : "the target answered \(response.status)"
            } catch {
                return "the target did not answer: \(error)"
            }
        }
        var failure = group == nil ? nil : try await report(.begin)
        if failure == nil {
            try await Task.sleep(for: .milliseconds(milliseconds))
            guard try await lease.send(.progress, job, ["note": .string("attempt \(attempt)")]) else { return }
            failure = try await report(.effect) ?? (attempt <= failures ? "fails on purpose" : nil)
        }
        try await lease.send(failure == nil ? .complete : .fail, job, failure.map { ["message": .string($0)] } ?? [:])
    }
}
