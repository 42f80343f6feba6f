import GAIAFleet
import Glibc
import Synchronization

/// A service whose code is bad for its neighbours. It has two subsystems, so that a test can break the queue of one.
@main
enum UnrulyService {
    static func main() async {
        await FleetService.run("unruly-service") { settings, logger in
            let definitions = [
                JobDefinition(Area.self, isRepeatable: false) { (area: Area, _: JobContext) in area.size },
                JobDefinition(Hog.self) { (hog: Hog, _: JobContext) async throws -> Void in try await hog.run() },
                JobDefinition(Quiet.self) { (_: Quiet, _: JobContext) async throws -> Void in },
                JobDefinition(Quiet.self) { (_: Quiet, _: JobContext) async throws -> Void in }.renamed(
                    "other.quiet.v1"),
                JobDefinition(Act.self, timeout: .seconds(600)) { (act: Act, job: JobContext) in try await act.run(job)
                },
                JobDefinition(Act.self, timeout: .seconds(2)) { (act: Act, job: JobContext) in try await act.run(job) }
                    .renamed("unruly.short.v1"),
                JobDefinition(Act.self, timeout: .seconds(600), isRepeatable: false) { (act: Act, job: JobContext) in
                    try await act.run(job)
                }.renamed("other.once.v1"),
            ]
            return [try Worker(settings, definitions: definitions, logger: logger)]
        }
    }
}

/// Its validation traps if the product overflows.
struct Area: JobParameters {
    typealias Output = Int
    static let type: JobType = "unruly.area.v1"
    var width, height: Int
    var size: Int { width * height }

    func validate() throws(InvalidParameters) {
        if size > 1_000 { throw InvalidParameters("the area is too large") }
    }
}

struct Quiet: JobParameters {
    static let type: JobType = "unruly.quiet.v1"
}

/// Keeps more threads than the machine has cores, without an `await`, until it is cancelled.
struct Hog: JobParameters {
    enum Way: String, Codable {
        case computes, blocks
        /// It blocks in tasks that leave the handler's threads for those of Swift.
        case detaches
    }

    private final class Flag: Sendable { let isSet = Atomic(false) }

    static let type: JobType = "unruly.hog.v1"
    var way: Way

    func run() async throws {
        let stop = Flag()
        @Sendable func hog() {
            _ = write(STDERR_FILENO, "hogging\n", 8)
            while !stop.isSet.load(ordering: .relaxed) { if way != .computes { usleep(10_000) } }
        }
        await withTaskCancellationHandler {
            await withDiscardingTaskGroup { group in
                for _ in 0...sysconf(Int32(_SC_NPROCESSORS_ONLN)) {
                    group.addTask { if way == .detaches { await Task.detached { hog() }.value } else { hog() } }
                }
            }
        } onCancel: {
            stop.isSet.store(true, ordering: .relaxed)
        }
        try Task.checkCancellation()
    }
}

/// Does one thing until a file exists.
struct Act: JobParameters {
    enum Way: String, Codable {
        case waits, traps, logs, steps, locks
        /// It does not stop when it is cancelled.
        case ignores
        /// Its validation blocks.
        case stalls
    }

    static let type: JobType = "unruly.act.v1"
    var way: Way
    var until: String

    private var isOver: Bool { access(until, F_OK) == 0 }

    func validate() throws(InvalidParameters) { if way == .stalls { block() } }

    private func block() { while !isOver { usleep(50_000) } }

    private func wait(doing work: (Int) async throws -> Void = { _ in }) async throws {
        for round in 0... {
            try await work(round)
            if isOver { return }
            try await Task.sleep(for: .milliseconds(50))
        }
    }

    func run(_ job: JobContext) async throws {
        switch way {
        case .waits, .stalls: try await wait()
        case .traps: precondition(isOver, "this handler traps")
        case .ignores: block()
        case .locks: try await job.withLock("shared", within: .seconds(1)) { _ in try await wait() }
        case .steps: try await wait { round in _ = try await job.step("step-\(round)") { round } }
        case .logs:
            try await wait { round in
                job.logger.info("round \(round)")
                job.progress(0.5, "round \(round)")
            }
        }
    }
}
