import FleetModel
import TestSupport

/// The parameters of test jobs. Each test defines the handler.
package struct Work: JobParameters, Equatable {
    package static let type: JobType = "test.work.v1"
    /// It names no members, so that a wrong payload reaches the worker by each way of enqueueing, and any release can follow this one.
    package static var schema: JSONSchema {
        var schema = JSONSchema.object([:])
        schema.keywords["properties"] = nil
        return schema
    }

    package var text: String
    package var number: Int?

    package init(_ text: String = "", number: Int? = nil) {
        self.text = text
        self.number = number
    }

    package func validate() throws(InvalidParameters) {
        if let number, number < 0 { throw InvalidParameters("'number' must not be negative") }
    }

    /// A job definition with a recorder for its runs, and with short pauses between attempts.
    package static func definition(
        _ recorder: Recorder,
        retry: RetryPolicy = RetryPolicy(backoff: .fixed(.milliseconds(20)), attemptsMax: 5),
        timeout: Duration = .seconds(600),
        run: @escaping @Sendable (Work, JobContext) async throws -> String = { work, _ in work.text }
    ) -> JobDefinition {
        JobDefinition(Returning<Work, Done>.self, summary: "a test job", retry: retry, timeout: timeout) {
            (job: Returning<Work, Done>, context: JobContext) -> Done in
            let work = job.base
            recorder.began(work, context)
            do {
                let done = Done(text: try await run(work, context), attempt: context.attempt)
                recorder.ended(context, .returned)
                return done
            } catch {
                recorder.ended(context, error is CancellationError ? .cancelled : .failed)
                throw error
            }
        }
    }
}

/// The output of ``Work/definition(_:retry:timeout:run:)``.
package struct Done: Codable, Sendable, Equatable {
    package let text: String
    package let attempt: Int
}

/// Records every run of a handler, in the order in which they started.
package final class Recorder: Sendable {
    package enum End: Sendable, Equatable { case returned, failed, cancelled }

    package struct Run: Sendable {
        package let work: Work
        package let context: JobContext
        package let at: ContinuousClock.Instant
        package var end: End?
    }

    private let state = ObservedValue<[Run]>([])

    package init() {}

    package var runs: [Run] { state.value }

    package func runs(of key: String) -> [Run] { runs.filter { ExactText($0.context.key) == ExactText(key) } }

    func began(_ work: Work, _ context: JobContext) {
        state.update { $0.append(Run(work: work, context: context, at: .now)) }
    }

    /// Records a run of a handler that was not created by ``Work/definition(_:retry:timeout:run:)``.
    package func note(_ work: Work, _ context: JobContext) { began(work, context) }

    func ended(_ context: JobContext, _ end: End) {
        state.update { runs in
            let index = runs.lastIndex {
                ExactText($0.context.key) == ExactText(context.key) && $0.context.token == context.token
            }
            if let index { runs[index].end = end }
        }
    }

    @discardableResult
    package func wait(
        for what: String, within limit: Duration = testTimeout, _ condition: @escaping @Sendable ([Run]) -> Bool
    ) async throws -> [Run] {
        try await state.wait(for: what, within: limit, condition)
    }

    /// Waits until the job runs for the `times`th time.
    package func awaitRun(of key: String, times: Int = 1, within limit: Duration = testTimeout) async throws {
        try await wait(for: "run \(times) of \(key)", within: limit) { runs in
            runs.count { ExactText($0.context.key) == ExactText(key) } >= times
        }
    }
}
