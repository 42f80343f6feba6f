import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStatus
import FleetStore
import Foundation

/// `gaia top`
struct TopCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top",
        abstract: "Watch the fleet live in the terminal.",
        discussion: """
            Shows current problems with their remedies, then the subsystems with their rates and latencies of the last ten \
            seconds, and as many workers as fit. Ctrl-C ends it. It never reads the table of jobs, and keeps running while \
            the broker or the database is down. While it runs, workers report at every refresh (at most twice a second) \
            instead of three times per lease.

            Exit status 64 without a terminal; with --once, 69 if the broker or the database did not answer.
            """)

    @OptionGroup var settings: SettingsOptions
    @Option(duration: "The time between refreshes.", in: .milliseconds(500) ... .seconds(3_600))
    var interval: Duration = .seconds(1)
    @Flag(help: "Print one screen and exit; needs no terminal.")
    var once = false

    private typealias Source = @Sendable () async throws -> ShowTop.Answer

    func run() async throws {
        let next = try source(settings.load())
        guard once || isatty(STDOUT_FILENO) == 1 else {
            throw ProcessFailure(.usage, "gaia top needs a terminal; in a script, use gaia status or gaia top --once")
        }
        var screen = try await next()
        while !screen.settled {
            if !once { draw(screen.lines) }
            try await Task.sleep(for: .milliseconds(250))
            screen = try await next()
        }
        if once {
            Terminal.print(PrintableText(lines: screen.lines.joined(separator: "\n")))
            if screen.complete { return }
            throw ExitCode(ProcessFailure.Status.unavailable.rawValue)
        }
        var lines = screen.lines
        while true {
            draw(lines)
            try await Task.sleep(for: interval)
            do {
                screen = try await next()
                lines = screen.lines
            } catch {
                lines = ["OUT OF DATE: \(ProcessFailure(error))"] + screen.lines
            }
        }
    }

    /// Replaces the terminal's content with the lines that fit. A long line wraps, so that its command can be copied.
    private func draw(_ lines: [String]) {
        var size = winsize()
        let isKnown = ioctl(STDOUT_FILENO, UInt(TIOCGWINSZ), &size) == 0 && size.ws_col > 0 && size.ws_row > 0
        let columns = isKnown ? Int(size.ws_col) : 80
        // The last row is for the cursor.
        var rowsLeft = (isKnown ? Int(size.ws_row) : 24) - 1
        var shown: [PrintableText] = []
        for line in lines {
            rowsLeft -= max(1, (line.count + columns - 1) / columns)
            if rowsLeft < 0 { break }
            shown.append(PrintableText(line))
        }
        let text: PrintableText = shown.joined(separator: "\n")
        Terminal.print("\u{1B}[H\u{1B}[J\(text)")
    }

    /// Without `GAIA_URL`, this process watches the fleet itself until it ends.
    private func source(_ loaded: FleetConfiguration) throws -> Source {
        if RemoteFleet.ofEnvironment != nil { return { try await loaded.perform(ShowTop()) } }
        let amqp = try loaded.amqp("gaia top")
        let watch = StatusWatch(
            amqp: amqp, database: try loaded.database("gaia top"), management: try loaded.management(fallback: amqp),
            known: loaded.features.subsystems, parts: try loaded.statusParts(), interval: interval)
        Task { await watch.run() }
        return { ShowTop.screen(of: watch, for: .trusted) }
    }
}
