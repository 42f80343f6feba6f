import FleetModel
import FleetOperator
import FleetStore
import Logging
import PostgresClient
import Synchronization
import WorkflowsCapability

/// Does for each ``Pipeline`` what its application and an operator would: enqueues it, sends its signals, cancels its run, and
/// resolves its indeterminate steps from the target's log.
///
/// What the database has confirmed is sent again only after a fault has lost commits. So a signal that the fleet loses stays lost.
final class PipelineOperator: Sendable {
    /// What the database has confirmed for a pipeline.
    private struct Confirmed {
        var isEnqueued = false, isCancelled = false
        var signals = 0
    }

    private struct Row {
        let state: String
        let token: Int64
        /// The step that has begun and not ended.
        let openStep: String?
    }

    private let count: Int
    private let target: EffectTarget
    private let store: FleetStore
    private let state = Mutex<(started: [Pipeline], isClosed: Bool)>(([], false))

    private static let read = PostgresStatement(
        name: "chaos-pipeline",
        sql: """
            select key, state, token, (
                select min(name) from gaia.step s where (s.key, s.subsystem) = (j.key, j.subsystem) and s.finished_at is null)
            from gaia.job j where subsystem = $1 and key = any ($2::text[])
            """)

    /// After a restore, a message can have created a job without its `after`. That would be a conflict.
    private static let enqueue = PostgresStatement(
        name: "chaos-enqueue-pipeline",
        sql: """
            select case when after = '[]' then gaia.enqueue($1, payload::jsonb, key, run => $2)
                else gaia.enqueue_after(after::jsonb, $1, payload::jsonb, key, run => $2) end
            from unnest($3::text[], $4::text[], $5::text[]) as n (key, payload, after)
            where not exists (select from gaia.job j where j.subsystem = split_part($1, '.', 1) and j.key = n.key)
            """)

    private static let signal = PostgresStatement(
        name: "chaos-signal", sql: "select gaia.signal($1, $2, to_jsonb(key), key) from unnest($3::text[]) key")

    init(count: Int, database: PostgresConfiguration, target: EffectTarget, logger: Logger) {
        (self.count, self.target) = (count, target)
        store = FleetStore(pool: PostgresPool(configuration: database, logger: logger))
    }

    var started: [Pipeline] { state.withLock { $0.started } }

    /// Starts no more pipelines.
    func close() { state.withLock { $0.isClosed = true } }

    /// Works until its task is cancelled.
    ///
    /// - Parameters:
    ///   - progress: the part of the run that is over, from 0 to 1.
    ///   - losses: how many faults have lost commits so far.
    func run(progress: () -> Double, losses: () -> Int) async throws {
        async let _ = store.pool.run()
        var (open, lossesSeen) = ([Int: Confirmed](), 0)
        while true {
            let due = min(count, Int(progress() * Double(count)) + 1)
            state.withLock { state in
                while state.started.count < due, !state.isClosed {
                    open[state.started.count] = Confirmed()
                    state.started.append(Pipeline(number: state.started.count))
                }
            }
            if losses() > lossesSeen {
                lossesSeen = losses()
                for pipeline in started { open[pipeline.number] = Confirmed() }
            }
            for (number, var confirmed) in open {
                var isOver = false
                do {
                    isOver = try await advance(Pipeline(number: number), &confirmed)
                } catch is PostgresError {
                    // Faults cause these. If one lasts, the checker reports the jobs that are stuck.
                }
                open[number] = isOver ? nil : confirmed
            }
            try await Task.sleep(for: ChaosOptions.poll)
        }
    }

    /// - Returns: whether nothing is left to do.
    private func advance(_ pipeline: Pipeline, _ confirmed: inout Confirmed) async throws -> Bool {
        var rows: [String: Row] = [:]
        for row in try await store.pool.execute(Self.read, [.text(pipeline.type.subsystem), .textArray(pipeline.keys)])
        {
            rows[try row.get(0)] = try Row(state: row.get(1), token: row.get(2), openStep: row.get(3))
        }
        if pipeline.openJobs(state: { rows[$0]?.state }).isEmpty { return true }
        let order = rows[pipeline.key(.order)]
        let reached = Pipeline.signals.indices.first { Pipeline.wait($0) == order?.openStep }.map { $0 + 1 } ?? 0
        let due =
            switch pipeline.timing {
            case .beforeJob: Pipeline.signals.count
            case .beforeWait: order == nil ? 0 : Pipeline.signals.count
            case .duringWait: reached
            }
        let signals = Array(Pipeline.signals.prefix(pipeline.ending == .isCancelled ? min(due, 1) : due))
        if signals.count > confirmed.signals, !["succeeded", "discarded", "cancelled"].contains(order?.state) {
            try await store.pool.execute(
                Self.signal,
                [
                    .text("\(pipeline.identity(.order))"), .text(Pipeline.go.name),
                    .textArray(signals.flatMap { [$0, $0] }),
                ])
            confirmed.signals = signals.count
        }
        if !confirmed.isEnqueued {
            try await enqueue(pipeline)
            confirmed.isEnqueued = true
        }
        guard let order else { return false }
        // Some runs are cancelled at any moment, the others in the last wait.
        if pipeline.ending == .isCancelled, !confirmed.isCancelled,
            pipeline.timing == .beforeWait || reached == Pipeline.signals.count || order.state == "discarded"
        {
            _ = try await store.cancelRun(pipeline.run, reason: "chaos", includesCleanup: false)
            confirmed.isCancelled = true
        }
        let isDue = !pipeline.hasLateOperator || ["succeeded", "discarded"].contains(rows[pipeline.key(.tidy)]?.state)
        if order.state == "indeterminate", isDue, let step = order.openStep {
            let hasHappened = target.fence(pipeline.key(.order), upTo: order.token, askingFor: step)
            let job = pipeline.identity(.order)
            if hasHappened {
                _ = try await store.resolve(
                    job, as: .succeeded(output: "null"), reason: "chaos", step: step, token: order.token)
            } else if try await store.retry(job, repeating: [step], token: order.token) == "run-cancelled" {
                _ = try await store.resolve(job, as: .discarded, reason: "chaos", token: order.token)
            }
        }
        return false
    }

    private func enqueue(_ pipeline: Pipeline) async throws {
        let roles = Pipeline.Role.allCases.filter { $0 != .ship }
        try await store.pool.execute(
            Self.enqueue,
            [
                .text(pipeline.type.name), .text(pipeline.run), .textArray(roles.map(pipeline.key)),
                .textArray(roles.map { try PayloadCoding.encode(pipeline.work($0)) }),
                .textArray(roles.map { pipeline.after($0).document }),
            ])
    }
}
