import ArgumentParser
import FleetConfiguration
import FleetHTTP
import FleetModel

extension HTTPListenError: ExitStatusError {
    package var exitStatus: ProcessFailure.Status { isTaken ? .unavailable : .configuration }
    package var text: String { "http.listen (GAIA_HTTP_LISTEN): \(self)" }
}

/// Runs the body of a command. An error is printed to standard error and sets the exit status.
package func report(_ body: () async throws -> Void) async throws {
    do {
        try await body()
    } catch let error where error is ExitCode || error is CleanExit || error is ValidationError {
        // The argument parser handles these.
        throw error
    } catch {
        let failure = ProcessFailure(error)
        Terminal.error("gaia: " + (failure.hasLines ? PrintableText(lines: "\(failure)") : "\(failure)"))
        throw ExitCode(failure.status.rawValue)
    }
}
