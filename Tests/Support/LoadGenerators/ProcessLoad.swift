import CFloors
import FleetModel
import Foundation
import ProcessSubsystem
import RootedFiles
import Roots

/// # ProcessLoad
///
/// Measures how long many programs at once take, with limits and captured output, compared with a posix_spawn loop in C. Handlers
/// run as in a worker, but without a queue.
package enum ProcessLoad {
    /// The results in milliseconds. The rounds of the handlers and of the loop in C alternate.
    package struct Figures: Encodable, Sendable {
        package struct Row: Encodable, Sendable {
            package let median: Double
            package let best: Double
            /// All rounds, in order.
            package let rounds: [Double]

            init(_ rounds: [Double]) {
                self.rounds = rounds
                let sorted = rounds.sorted()
                median = sorted[sorted.count / 2]
                best = sorted[0]
            }
        }

        package let processes: Int
        package let rounds: Int
        /// posix_spawn and waitpid in C, without limits and captured output.
        package let floor: Row
        /// `process.run.v1`.
        package let jobs: Row
    }

    /// Runs many programs at once, several times.
    ///
    /// - Parameter program: a program that needs no arguments and ends with status 0.
    package static func concurrent(
        processes: Int = 200, rounds: Int = 5, program: String = "/bin/true"
    ) async throws -> Figures {
        precondition(processes > 0 && rounds > 0, "there must be at least one process and one round")
        var settings = ProcessSettings()
        settings.commands = [try CommandDefinition(SettingEntry("load", ["run": .array([.string(program)])]))]
        let threads = FileThreads(named: "bench-files", count: 1)
        let subsystem = try ProcessSubsystem(settings, roots: try Roots([], threads: threads))
        let result: Result<Figures, any Error>
        do {
            result = .success(try await measured(subsystem, program, processes: processes, rounds: rounds))
        } catch {
            result = .failure(error)
        }
        await subsystem.close()
        await threads.close()
        return try result.get()
    }

    private static func measured(
        _ subsystem: ProcessSubsystem, _ program: String, processes: Int, rounds: Int
    ) async throws -> Figures {
        guard let definition = subsystem.definitions.first(where: { $0.type == RunParameters.type }) else {
            preconditionFailure("the subsystem has no type \(RunParameters.type)")
        }
        let payload = Array(try JSONEncoder().encode(RunParameters(command: "load")))
        // The first job also starts the fork server, which happens only once in a worker.
        try await run(definition, payload, processes: 1)
        var (floor, jobs): ([Double], [Double]) = ([], [])
        for _ in 0..<rounds {
            let seconds = gaia_process_floor(program, Int32(processes))
            guard seconds >= 0 else { throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO) }
            floor.append(seconds * 1_000)
            let begin = ContinuousClock.now
            try await run(definition, payload, processes: processes)
            jobs.append((ContinuousClock.now - begin) / .milliseconds(1))
        }
        return Figures(processes: processes, rounds: rounds, floor: Figures.Row(floor), jobs: Figures.Row(jobs))
    }

    private static func run(_ definition: JobDefinition, _ payload: [UInt8], processes: Int) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            for number in 0..<processes {
                group.addTask {
                    let context = JobContext(
                        type: definition.type, key: "bench-\(number)", attempt: 1, token: 1, subject: nil,
                        traceparent: nil)
                    _ = try await definition.prepare(payload)(context)
                }
            }
            try await group.waitForAll()
        }
    }
}
