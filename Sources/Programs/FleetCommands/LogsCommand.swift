import ArgumentParser
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetStore

extension JobCommand {
    /// `gaia job logs`
    struct Logs: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "logs", abstract: "Print what the attempts of a job have logged.",
            discussion:
                "A long log has only its start and its end. Exit status 66 if no job has this key; --follow waits for one."
        )

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var job: JobArgument
        @Flag(name: .shortAndLong, help: "Print new lines until the job has ended, also through its retries.")
        var follow = false
        @Flag(help: "Print JSON: a list, or with --follow one object on each line.")
        var json = false

        /// Workers store new lines about this often.
        private static let pause: Duration = .seconds(1)

        func run() async throws {
            let loaded = try settings.load()
            if follow, try await job.lookUp(loaded) == nil {
                Terminal.error("gaia: \(job.absence). Waiting for it; Ctrl-C ends this")
                while try await job.lookUp(loaded) == nil { try await Task.sleep(for: Self.pause) }
            }
            var request = ListLog(try await job.find(loaded))
            var all: [StoredLogLine] = []
            while true {
                let answer = try await loaded.perform(request)
                request.after = answer.next
                if json, !follow {
                    all += answer.lines
                } else {
                    for line in answer.lines {
                        let object = PrintableText(json: try PayloadCoding.encode(line, snakeCase: true))
                        Terminal.print(json ? object : line.printable(hasColours: Terminal.hasColours))
                    }
                }
                if answer.more { continue }
                if answer.ended || !follow { break }
                try await Task.sleep(for: Self.pause)
            }
            if json, !follow { Terminal.print(try Terminal.json(all)) }
            if !json, request.after == 0 { Terminal.error("the ledger has no log lines of this job") }
        }
    }
}
