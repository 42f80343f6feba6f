import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird

/// Answers the request with which a pull worker registers.
extension PullAPI {
    func register(_ call: HTTPCall, _ credential: PullCredential) async throws -> Response {
        let fields = try DocumentFields(RawJSON(call.body), of: "a registration", known: schemas.profile.memberNames)
        var profile = try PullProfile(fields, credential)
        for reader in readers { try reader.readProfile(fields, into: &profile) }
        let lease = settings.lease
        func register() async throws -> (owner: WorkerEpoch, jobs: [ClaimedJob]) {
            try await retryingOnce {
                try await store.register(
                    profile, with: credential, lease: lease, workersMax: settings.workersMax, plugins: plugins)
            }
        }
        let (owner, jobs): (WorkerEpoch, [ClaimedJob])
        do { (owner, jobs) = try await register() } catch let refusal as PullRefusal where refusal.code == .wrongMode {
            try await context.addMissing(profile.subsystems, for: credential, call)
            (owner, jobs) = try await register()
        }
        // The answer lists only the claimed jobs that this worker's release can run. We do not take back the other claims, because the
        // worker may be running those jobs already. If it is not, it finds them in the answer to its next renewal, and releases them.
        let verdicts = try await screen.verdicts(on: jobs, of: PullCaller(credential, owner: owner))
        let runnable = zip(jobs, verdicts).filter { $1 == .run }.map(\.0)
        let json = JSONWriter.object { json in
            json.member("worker", owner.worker)
            json.member("epoch", owner.epoch)
            json.member("lease_ms", lease.milliseconds)
            json.member("heartbeat_ms", (lease / 3).milliseconds)
            json.member("jobs", json: Self.list(runnable.map(\.document)))
        }
        return .json(.ok, json.bytes)
    }
}
