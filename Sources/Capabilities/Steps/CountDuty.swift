import CoreMetrics
import FleetDuties
import FleetStore
import PostgresClient

/// Adds the jobs with steps to `gaia_jobs_total` whose end no worker has seen, such as one that is cancelled in a wait.
actor CountDuty {
    private let store: FleetStore
    private let factory: any MetricsFactory
    private var types: Set<String> = []

    private static let batchMax = 5_000
    /// Producers can choose the types of some subsystems freely, and each type makes new series.
    private static let typesMax = 1_000

    init(_ context: DutyContext) { (store, factory) = (context.store, context.record.factory) }

    func round(term: Int64) async throws -> Duration {
        let ends = try await store.takeUncountedEnds(term: term, atMost: Self.batchMax)
        for end in ends {
            if types.count < Self.typesMax { types.insert(end.type) }
            guard types.contains(end.type) else { continue }
            let subsystem = String(end.type.prefix { $0 != "." })
            let labels = [("subsystem", subsystem), ("type", end.type), ("outcome", end.state)]
            Counter(label: "gaia_jobs_total", dimensions: labels, factory: factory).increment(by: end.jobs)
        }
        return ends.map(\.jobs).reduce(0, +) == Self.batchMax ? .milliseconds(20) : .seconds(5)
    }
}

extension FleetStore {
    /// Removes some of the ends that no worker has reported, as when a job was cancelled in a wait, and returns their numbers.
    package func takeUncountedEnds(term: Int64, atMost limit: Int) async throws -> [(
        type: String, state: String, jobs: Int
    )] {
        try await pool.execute(SQL.takeUncountedEnds(term: term, atMost: limit)).map { ($0.type, $0.state, $0.jobs) }
    }
}
