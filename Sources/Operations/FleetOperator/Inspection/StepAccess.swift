import FleetModel
import FleetStore
import StepsCapability

/// What a caller can see of the steps and signals of one job.
struct StepAccess: StepReader {
    private let level: JobAccess.Level
    private let access: JobAccess

    init(to job: JobRecord, for access: JobAccess) { (level, self.access) = (job.level, access) }

    func shown(_ text: String, from child: (type: String, subject: String?)?) -> String? {
        // The output of a call is a copy, so the rules of the called job hold for it too.
        switch min(level, child.map { access.level(of: $0.type, subject: $0.subject) } ?? .whole) {
        case .whole: text
        case .masked: ViewerMask.shapes.json(text)
        case .outline, .nothing: nil
        }
    }
}

extension FleetStore {
    /// A page of a job's steps, and the value of `after` for the next one.
    package func steps(
        of job: JobRecord, for access: JobAccess, named name: String? = nil, after: Int = 0, atMost count: Int = 500
    ) async throws -> (steps: [StepRecord], next: Int?) {
        try await steps(
            of: job.identity, for: StepAccess(to: job, for: access), named: name, after: after, atMost: count)
    }

    /// A page of a job's steps for a replay. The caller must be allowed to see the whole job. Do not show a page that has an
    /// `unreadableType`.
    package func replaySteps(of job: JobRecord, for access: JobAccess, after: Int) async throws
        -> (steps: String, next: Int?, unreadableType: String?)
    {
        try await replaySteps(of: job.identity, after: after) { access.level(of: $0, subject: $1) == .whole }
    }
}
