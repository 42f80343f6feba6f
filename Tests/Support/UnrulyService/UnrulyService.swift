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
            ]
            return [try Worker(settings, definitions: definitions, logger: logger)]
        }
    }
}

/// Its validation traps if the product overflows.
struct Area: JobParameters {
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
