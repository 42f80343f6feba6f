import ArgumentParser
import FleetHost
import FleetLab

struct IdleBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "idle", abstract: "Memory and processor time of idle processes.",
        discussion: """
            Measures a leading dispatcher, a standby dispatcher and a worker, from 15 seconds after their start. Memory is \
            resident memory; the processes share most of it.
            """)

    @Option(help: "The seconds to measure.")
    var seconds = 60
    @OptionGroup var output: OutputOptions

    func validate() throws { try checkCounts(seconds) }

    func measure(_ report: Report) async throws {
        try await Lab.run(report) { lab in
            let names = ["leader", "standby", "worker"]
            for (name, command) in zip(names, ["dispatcher", "dispatcher", "worker"]) {
                try lab.fleet.start(command, name: name)
                try await lab.awaitReady(workers: command == "worker" ? 1 : 0)
            }
            showProgress("waiting until they are idle …")
            try await Task.sleep(for: .seconds(15))
            let (begin, before) = (ContinuousClock.now, names.map { lab.fleet.processorSeconds(of: $0) ?? 0 })
            for second in 1...seconds {
                showProgress(second, of: seconds, "s")
                try await Task.sleep(for: .seconds(1))
                for name in names { report.add("\(name): memory", bytes: lab.largest([name])) }
            }
            for (name, before) in zip(names, before) {
                let used = (lab.fleet.processorSeconds(of: name) ?? 0) - before
                report.add("\(name): processor time", used / begin.secondsAgo * 100, "% of a core")
            }
            try lab.checkProcesses()
        }
    }
}
