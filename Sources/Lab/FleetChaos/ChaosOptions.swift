import ArgumentParser
import FleetLab
import FleetModel
import FoundationEssentials

/// The options of a run.
package struct ChaosOptions: ParsableArguments, Sendable {
    /// How long faults last: `brisk` for runs of a few minutes, `full` for as long as in reported incidents.
    enum Pace: String, Sendable, CaseIterable, ExpressibleByArgument { case brisk, full }

    @Option(help: "The seed for all random choices.")
    package var seed: UInt64 = 1
    @Option(help: "The number of workers.")
    package var workers = 4
    @Option(help: "The number of dispatchers.")
    package var dispatchers = 3
    @Flag(help: "Connect the fleet through PgBouncer in transaction mode, without a direct URL.")
    var pgbouncer = false
    @Option(
        help: ArgumentHelp(
            "Replace one pull worker with two of the Python package. This Python needs urllib3 and pydantic.",
            discussion: "PYTHONPATH must have clients/python/src and Tests/Support/Python. ./gaia sets it.",
            valueName: "path"))
    var python: String?
    @Option(help: "The number of jobs.")
    package var jobs = 4_000
    @Option(help: "The number of ordered groups, 0 to 100,000. About a sixth of the jobs belong to one.")
    var groups = 8
    @Option(help: "How often each fault is injected: the first time alone, then mixed with others.")
    var injections = 1
    @Option(help: "The number of broker nodes: 1, 3, 5 or 7. Some faults need several.")
    package var nodes = 1
    @Option(help: ArgumentHelp("Inject only these faults, separated by commas.", valueName: "faults"))
    var only: String?
    @Option(help: ArgumentHelp("Skip these faults, separated by commas.", valueName: "faults"))
    var without: String?
    @Option(help: "How long faults last: brisk (seconds) or full (up to a minute).")
    var pace = Pace.brisk
    @Flag(help: "Mix faults from the start.")
    var mixed = false

    package init() {}

    package func validate() throws {
        try checkCounts(workers, dispatchers, jobs, injections)
        if workers < 2 || jobs < 10 { throw ValidationError("--workers must be at least 2, and --jobs at least 10") }
        if !(0...100_000).contains(groups) { throw ValidationError("--groups must be from 0 to 100,000") }
        if ![1, 3, 5, 7].contains(nodes) { throw ValidationError("--nodes must be 1, 3, 5 or 7") }
        if let python, !FileManager.default.isExecutableFile(atPath: python) {
            throw ValidationError("--python must be the path of a program, such as /usr/bin/python3")
        }
        let known: [String] = Fault.allCases.map(\.rawValue)
        for name in names(in: only) + names(in: without) where !known.contains(name) {
            throw ValidationError("unknown fault '\(name)'. Available: \(known.joined(separator: ", "))")
        }
        if possibleFaults.isEmpty {
            throw ValidationError("none of these faults is possible with \(nodes) broker node(s)")
        }
    }

    private func names(in list: String?) -> [String] { (list ?? "").split(separator: ",").map { String($0) } }

    /// The selected faults that are possible with this number of broker nodes.
    package var possibleFaults: [Fault] {
        let selected: [Fault] = only == nil ? Fault.allCases : names(in: only).compactMap { Fault(rawValue: $0) }
        let impossible: Fault.Target = nodes > 1 ? .broker : .cluster
        return selected.filter { $0.traits.target != impossible && !names(in: without).contains($0.rawValue) }
    }

    /// The number of pipelines, which come on top of the jobs.
    var pipelines: Int { jobs / 40 }

    /// The workers' lease. It is short, so that many leases end during a run.
    static let lease: Duration = .seconds(5)
    /// The lease of the worker for ``ProbeJobs``. It outlasts a switch of the database on a slow machine.
    static let probeLease: Duration = .seconds(60)
    /// How long the harness waits while nothing makes progress. It only tells a hang from a slow machine.
    static let patience: Duration = .seconds(120)
    /// After this time without its liveness lock, a worker counts as dead.
    static let grace: Duration = .seconds(1)
    static let poll: Duration = .milliseconds(200)
    /// The number of `gaia web` processes, and of pull workers.
    static let webs = 2, sessions = 2
    /// How long the claim of a pull worker lasts without progress.
    static let claimLimit: Duration = .seconds(30)
}

/// The schedule of faults. It depends only on the options and their seed.
package struct ChaosPlan: Sendable, Hashable {
    package let injections: [Injection]
    /// When the last part should have recovered, in milliseconds.
    package let length: Int

    package init(_ options: ChaosOptions) {
        var random = SplitMix64(seed: options.seed).split("strikes")
        var builder = Builder(options: options)
        let faults = options.possibleFaults
        if !options.mixed { builder.addAlone(faults.shuffled(using: &random), using: &random) }
        let rest = options.injections - (options.mixed ? 0 : 1)
        builder.addMixed((0..<max(rest, 0)).flatMap { _ in faults }, using: &random)
        var sorted = builder.injections.sorted { ($0.at, $0.number) < ($1.at, $1.number) }
        for index in sorted.indices { sorted[index].number = index + 1 }
        injections = sorted
        length = (injections.map(\.end).max() ?? 0) + 1_000
    }

    /// One line for each injection.
    package var text: String { injections.map(\.line).joined(separator: "\n") }

    private struct Builder {
        let options: ChaosOptions
        var injections: [Injection] = []

        private var end: Int { injections.map(\.end).max() ?? 1_500 }

        /// Schedules the faults one after another, without overlap.
        mutating func addAlone(_ faults: [Fault], using random: inout SplitMix64) {
            for fault in faults { place(draw(fault, using: &random), at: end) }
        }

        /// Schedules the faults at random times. The span is just long enough for the part with the most faults.
        mutating func addMixed(_ faults: [Fault], using random: inout SplitMix64) {
            let begin = end
            var drawn: [(injection: Injection, position: Double)] = []
            for fault in faults {
                drawn.append((draw(fault, using: &random), Double.random(in: 0..<1, using: &random)))
            }
            let durations = Dictionary(grouping: drawn, by: \.injection.part.group)
                .mapValues { $0.reduce(0) { $0 + $1.injection.end } }
            let span = Double(durations.values.max() ?? 0) * 1.2
            for (injection, position) in drawn.sorted(by: { $0.position < $1.position }) {
                place(injection, at: begin + Int(position * span))
            }
        }

        private mutating func place(_ injection: Injection, at start: Int) {
            let sameGroup = injections.last { $0.part.group == injection.part.group }
            let exclusive = injections.last(where: \.fault.isExclusive)
            var placed = injection
            placed.number = injections.count
            placed.at = max(start, injection.fault.isExclusive ? end : max(sameGroup?.end ?? 0, exclusive?.end ?? 0))
            injections.append(placed)
        }

        /// An injection without a time.
        private func draw(_ fault: Fault, using random: inout SplitMix64) -> Injection {
            let lengths = options.pace == .brisk ? fault.traits.brisk : fault.traits.full ?? fault.traits.brisk
            return Injection(
                number: 0, at: 0, fault: fault, part: part(of: fault, using: &random),
                milliseconds: Int.random(in: lengths, using: &random),
                choice: Int.random(in: 0..<1_000, using: &random))
        }

        private func part(of fault: Fault, using random: inout SplitMix64) -> Fault.Part {
            func worker() -> Fault.Part { .worker(Int.random(in: 1...options.workers, using: &random)) }
            func dispatcher() -> Fault.Part { .dispatcher(Int.random(in: 1...options.dispatchers, using: &random)) }
            func web() -> Fault.Part { .web(Int.random(in: 1...ChaosOptions.webs, using: &random)) }
            return switch fault.traits.target {
            case .worker: worker()
            case .dispatcher: dispatcher()
            case .leader: .leader
            case .web: web()
            case .session: .session(Int.random(in: 1...ChaosOptions.sessions, using: &random))
            case .process: [worker(), dispatcher(), web()][Int.random(in: 0..<3, using: &random)]
            case .broker, .cluster: .broker
            case .database: .database
            }
        }
    }
}
