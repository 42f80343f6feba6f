import GAIAFleet
import Glibc

/// A job with steps, in two releases. Each step prints its name. The old release kills its own process.
struct Pipeline: JobParameters {
    /// After the step `b`, inside it, or inside it as an at-most-once step.
    enum Moment: String, Codable { case between, inside, once }
    static let type: JobType = "roll.pipeline.v1"
    var dies: Moment

    static let oldRelease = JobDefinition(Pipeline.self) { (job: Pipeline, context: JobContext) async throws -> Void in
        for name in ["a", "removed"] { try await context.step(name) { effect(name) } }
        try await context.step("b", isRepeatable: job.dies != .once) {
            effect("b")
            if job.dies != .between { raise(SIGKILL) }
        }
        raise(SIGKILL)
    }

    static let newRelease = JobDefinition(Pipeline.self) { (_: Pipeline, context: JobContext) async throws -> Void in
        for name in ["added", "b", "c", "a"] { try await context.step(name) { effect(name) } }
    }

    /// Without a buffer, which a kill would lose.
    private static func effect(_ name: String) {
        let line = "effect \(name)\n"
        write(STDOUT_FILENO, line, line.utf8.count)
    }
}
