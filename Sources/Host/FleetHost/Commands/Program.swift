import ArgumentParser
import FleetConfiguration
import FleetHTTP
import FleetModel
import Foundation

/// The root command of a program. It prints the error that a subcommand throws, and exits with the status for that error.
package protocol Program: AsyncParsableCommand {
    static var features: Features { get }
}

extension Program {
    package static func main() async {
        let status = await Features.$ofProgram.withValue(features) { await runCommand() }
        // `exit` would clean up the C libraries while another thread may still be connecting with them. That crashes.
        fflush(nil)
        _exit(status.rawValue)
    }

    private static func runCommand() async -> ExitCode {
        do {
            var command = try parseAsRoot()
            let owner = features.all.first { $0.commands.contains { $0.includes(command) } }
            try await SettingsOptions.$featureOfCommand.withValue(owner?.name) {
                if var command = command as? any AsyncParsableCommand {
                    try await report { try await command.run() }
                } else {
                    try command.run()
                }
            }
            return .success
        } catch {
            let status = exitCode(for: error)
            // `--help` and `--version` also end here.
            if status.isSuccess { exit(withError: error) }
            // The message quotes arguments, which can contain line breaks and escape codes.
            let text = CommandLine.arguments.reduce(fullMessage(for: error)) { text, argument in
                let escaped = PrintableText.escaped(argument)
                return escaped == argument ? text : text.replacing(argument, with: escaped)
            }
            if !text.isEmpty { Terminal.error(PrintableText(lines: text)) }
            return status
        }
    }
}

extension ParsableCommand {
    fileprivate static func includes(_ command: any ParsableCommand) -> Bool {
        type(of: command) == Self.self || configuration.subcommands.contains { $0.includes(command) }
    }
}

/// Runs the body of a command. An error is printed to standard error and sets the exit status.
private func report(_ body: () async throws -> Void) async throws {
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

extension HTTPListenError: ExitStatusError {
    package var exitStatus: ProcessFailure.Status { isTaken ? .unavailable : .configuration }
    package var text: String { "http.listen (GAIA_HTTP_LISTEN): \(self)" }
}
