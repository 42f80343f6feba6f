import APISubsystem
import CFloors
import FleetModel
import Glibc
import SystemThreads

/// Makes many HTTP calls at once through the api subsystem to a slow server. As a reference, a loop in C writes and reads the
/// same bytes over as many sockets. Both run in one process, with the same server.
package struct APILoad: Sendable {
    /// One round of calls.
    package struct Round: Sendable {
        package let name: String
        /// From the first call's start to the last one's end.
        package let seconds: Double
        package let succeeded: Int
    }

    package struct Report: Sendable {
        package let calls: Int
        package let delayMilliseconds: Int
        /// The subsystem's rounds. The first one opens the connections, and the others reuse them.
        package let rounds: [Round]
        package let floor: [Round]
        /// Connections that the server accepted from the subsystem.
        package let connections: Int
        /// How much the resident memory of this process grew during the subsystem's rounds.
        package let residentBytes: Int

        package var successShare: Double {
            Double(rounds.reduce(0) { $0 + $1.succeeded }) / Double(calls * rounds.count)
        }
    }

    package var calls = 1_000
    package var delayMilliseconds = 50
    /// The number of the subsystem's rounds, including the first one.
    package var rounds = 3

    package init() {}

    /// - Throws: if sockets cannot be opened.
    package func run() async throws -> Report {
        guard let server = gaia_delay_server_start(Int32(delayMilliseconds)) else {
            throw Refused(what: "start the server", code: errno)
        }
        defer { gaia_delay_server_stop(server) }
        let port = gaia_delay_server_port(server)
        let floor = try await floorRounds(port)
        let acceptedBefore = gaia_delay_server_accepted(server)
        let before = try ResidentMemory.bytes()

        var settings = APISettings()
        (settings.connections, settings.connectionsPerHost) = (calls, calls)
        settings.addresses = try .init(allowing: ["127.0.0.0/8"])
        let subsystem = APISubsystem(settings)
        let call: JobDefinition.Prepared
        do {
            call = try subsystem.request.prepare(
                Array(#"{"url":"http://127.0.0.1:\#(port)/","timeout_ms":240000}"#.utf8))
        } catch {
            await subsystem.close()
            throw error
        }
        var measured: [Round] = []
        for number in 1...rounds {
            let name = number == 1 ? "new connections" : "pooled connections"
            measured.append(await round(name, call))
        }
        let resident = try ResidentMemory.bytes() - before
        await subsystem.close()
        return Report(
            calls: calls, delayMilliseconds: delayMilliseconds, rounds: measured, floor: floor,
            connections: gaia_delay_server_accepted(server) - acceptedBefore, residentBytes: resident)
    }

    /// Runs each call as a prepared job in its own task, like a worker.
    private func round(_ name: String, _ call: JobDefinition.Prepared) async -> Round {
        let begin = ContinuousClock.now
        let succeeded = await withTaskGroup(of: Bool.self) { group in
            for number in 0..<calls {
                group.addTask {
                    let context = JobContext(
                        type: RequestParameters.type, key: "load-\(number)", attempt: 1, token: 1, subject: nil,
                        traceparent: nil)
                    do {
                        _ = try await call(context)
                        return true
                    } catch {
                        return false
                    }
                }
            }
            return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
        }
        return Round(name: name, seconds: (ContinuousClock.now - begin) / .seconds(1), succeeded: succeeded)
    }

    /// Runs on its own thread, since it blocks.
    private func floorRounds(_ port: UInt16) async throws -> [Round] {
        let calls = calls
        return try await withCheckedThrowingContinuation { continuation in
            let rounds: @Sendable () -> Void = {
                var seconds = [0.0, 0.0]
                let answered = gaia_http_floor(port, Int32(calls), 60_000, &seconds)
                guard answered >= 0 else {
                    return continuation.resume(throwing: Refused(what: "run the loop in C", code: errno))
                }
                // The count is for both rounds. A connection that fails in the first round is not used in the second.
                continuation.resume(returning: [
                    Round(name: "new connections", seconds: seconds[0], succeeded: min(Int(answered), calls)),
                    Round(name: "pooled connections", seconds: seconds[1], succeeded: Int(answered) - calls),
                ])
            }
            do { try SystemThread.start("http-floor", rounds) } catch { continuation.resume(throwing: error) }
        }
    }

    package struct Refused: Error, CustomStringConvertible {
        let what: String
        let code: Int32
        package var description: String { "cannot \(what): \(String(cString: strerror(code)))" }
    }
}
