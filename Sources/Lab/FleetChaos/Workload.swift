import FleetModel
import SessionsFeature

/// The jobs of a run, drawn from its seed: their kinds, and how each is enqueued.
struct Workload: Sendable {
    enum Kind: String, Sendable, CaseIterable, Codable {
        /// Has one effect on the target. Its first attempts can fail.
        case effect
        /// Has an effect at its start and one at its end, while it holds a lock that other jobs want too.
        case lock
        /// Has an effect that must not be repeated.
        case once
        /// Fails permanently.
        case failing
        /// Kills the worker that runs it.
        case poison
        /// Is enqueued by SQL with a delay, and cancelled in the same transaction.
        case cancelled
        /// Is enqueued by SQL with a payload that no worker can read.
        case flawed
        /// Like `effect`, but a pull worker runs it.
        case pulled
        /// Like `pulled`, but it is a session task, with a lesson and a path that other tasks want too.
        case task
        /// Like `effect`, but the first worker is of an old release without its type, and parks it.
        case novel
        /// Has an effect, and enqueues three jobs and a last one that waits for them.
        case parent
        /// The unruly jobs, which only Python workers run. See Tests/Support/Python/chaos_worker.py.
        case hang, leak, crash

        var isPulled: Bool { [Kind.pulled, .task, .hang, .leak, .crash].contains(self) }
    }

    enum Route: String, Sendable, Codable {
        case broker, sql
        case sqlLater = "sql-later"
        /// The handler of its ``Item/parent`` enqueues it.
        case handler
    }

    /// An entry of `after`.
    struct Link: Sendable {
        let index: Int
        let always: Bool
    }

    /// What must become of a job, given the states of its upstream jobs.
    enum Fate { case runs, isCancelled, waits }

    struct Item: Sendable {
        let index: Int
        var kind: Kind
        var route: Route
        /// How often the same job is enqueued again.
        let repeats: Int
        /// Whether another job is enqueued with the same key.
        var hasConflict: Bool
        /// Whether the producer does not try again after a failure.
        var givesUp: Bool
        /// Whether the transaction that enqueues it is rolled back.
        var isRolledBack: Bool
        /// How long its handler takes.
        let milliseconds: Int
        /// The number of attempts that fail first.
        let failures: Int
        let lock: String
        /// The jobs that it waits for.
        var after: [Link] = []
        /// The index of the job whose handler enqueues it.
        var parent: Int?
        /// For a parent: the ``wireKey`` of each job that it enqueues.
        var children: [String] = []
        /// The number of its ordered group. The jobs of a group are enqueued in the order of their indexes.
        var group: Int?
        /// For an unruly job: its type, which also selects one of the two Python workers.
        var unrulyType: String?

        var groupName: String? { group.map { "group-\($0)" } }

        /// For a task: a directory, or one of two files in it.
        var path: String { lock + ["", "/a", "/b"][index % 3] }

        /// Its name in the records of the run.
        var key: String { "\(kind.rawValue)-\(index)" }

        /// Its idempotency key. Two jobs of one kind have keys that Unicode treats as equal, since é can be written in two ways.
        /// For the fleet they are different.
        var wireKey: String { "\(kind.rawValue)-\(index / 2)\(index.isMultiple(of: 2) ? "\u{E9}" : "e\u{301}")" }

        /// Distinguishes the payload from the conflicting one with the same key.
        func nonce(isConflict: Bool) -> String { isConflict ? "other" : "first" }

        /// - Parameter isRespelled: whether to write the same payload in another way, as another JSON encoder might.
        func job(isConflict: Bool = false, isRespelled: Bool = false) throws -> Job {
            var job = try parameters(nonce: nonce(isConflict: isConflict))
            job.key = wireKey
            if isRespelled {
                job.payload = Array(
                    String(decoding: job.payload, as: UTF8.self).replacing(#""first""#, with: #""\u0066irst""#).utf8)
            }
            // A job that is taken for poison must not hold up the others for ever.
            job.group = groupName.map { JobGroup($0, onFailure: .skip) }
            // A task has three attempts by default. Two can fail on purpose, and a fault can let a claim time out.
            if kind == .task { job.attemptsMax = 20 }
            job.producer = "chaos"
            return job
        }

        private func parameters(nonce: String) throws -> Job {
            func effect(_ type: JobType, longerBy extra: Int = 0) throws -> Job {
                let work = EffectWork(ms: milliseconds + extra, failures: failures, nonce: nonce, group: groupName)
                return Job(type: type, key: key, payload: try Job(work, key: key).payload)
            }
            // These jobs are few. They take longer, so that faults still hit some of them.
            func pulled() throws -> Job { try effect(Workload.pulledType, longerBy: 200) }
            if group != nil { return try effect(kind.isPulled ? Workload.pulledType : Workload.groupedType) }
            return switch kind {
            case .effect, .cancelled: try effect(EffectWork.type)
            case .novel: try effect(Workload.novelType)
            case .parent: try Job(ParentWork(children: children, nonce: nonce), key: key)
            case .lock: try Job(LockWork(ms: milliseconds, lock: lock, nonce: nonce), key: key)
            case .once: try Job(OnceWork(ms: milliseconds, nonce: nonce), key: key)
            case .failing: try Job(FailingWork(nonce: nonce), key: key)
            case .poison: try Job(PoisonWork(nonce: nonce), key: key)
            case .pulled: try pulled()
            case .hang, .leak, .crash: try effect(JobType(validating: unrulyType ?? ""))
            case .task:
                // Each session prefers the lesson with its name. One lesson has no session.
                try Job(
                    SessionTask(
                        title: nonce, instructions: String(decoding: pulled().payload, as: UTF8.self),
                        lesson: "session-\(index / 3 % (ChaosOptions.sessions + 1))", paths: [path]), key: key)
            case .flawed: Job(type: EffectWork.type, key: key, payload: Array(#"{"nonce":"\#(nonce)"}"#.utf8))
            }
        }
    }

    /// In the order of their indexes, which start at 1. The jobs of handlers come last.
    private(set) var items: [Item]

    subscript(index: Int) -> Item { items[index - 1] }

    /// - Parameter state: the state of the job with a ``Item/key``; nil if the ledger does not have it.
    func fate(of item: Item, state: (String) -> String?) -> Fate {
        var known: [Int: (isBlocked: Bool, hasStopped: Bool)] = [:]
        /// Whether the job needs an operator, and whether neither it nor a job before it can run without one.
        func progress(_ index: Int) -> (isBlocked: Bool, hasStopped: Bool) {
            guard let own = state(self[index].key) else { return (false, false) }
            if own == "succeeded" { return (false, true) }
            if let found = known[index] { return found }
            let (links, hasEnded) = (self[index].after, Observer.Transition.ends.contains(own))
            let isBlocked =
                hasEnded ? own != "cancelled" : links.contains { !$0.always && progress($0.index).isBlocked }
            let found = (isBlocked, (hasEnded || isBlocked) && links.allSatisfy { progress($0.index).hasStopped })
            known[index] = found
            return found
        }
        if item.after.contains(where: { !$0.always && state(self[$0.index].key) == "cancelled" }) {
            return .isCancelled
        }
        // The jobs of a handler start only when its job has succeeded.
        if let parent = item.parent, state(self[parent].key) != "succeeded" { return .waits }
        let areMet = item.after.allSatisfy {
            $0.always ? progress($0.index).hasStopped : state(self[$0.index].key) == "succeeded"
        }
        return areMet ? .runs : .waits
    }

    /// The ``Item/key`` for a ``Item/wireKey``. Any other text is returned as it is.
    static func key(ofWireKey text: String) -> String {
        for (mark, rest) in [("\u{E9}", 0), ("e\u{301}", 1)]
        where text.utf8.reversed().starts(with: mark.utf8.reversed()) {
            let parts = text.utf8.dropLast(mark.utf8.count).split(separator: UInt8(ascii: "-"))
            if parts.count == 2, let half = Int(Substring(parts[1])) {
                return "\(Substring(parts[0]))-\(2 * half + rest)"
            }
        }
        return text
    }

    /// The number of locks that the jobs share.
    static let locks = 7
    static let pulledType: JobType = "pulled.effect.v1"
    static let novelType: JobType = "chaos.effect.v2"
    /// Its subsystem is always fair, while that of the other jobs changes its mode.
    static let groupedType: JobType = "grouped.effect.v1"

    init(seed: UInt64, jobs: Int, groups: Int = 0, hasUnruly: Bool = false) {
        var random = SplitMix64(seed: seed).split("jobs")
        items = (1...jobs).map { index in
            func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &random) < percent }
            let draw = Int.random(in: 0..<1_000, using: &random)
            let kind: Kind =
                switch draw {
                case 0..<3: .poison
                case 3..<20: .failing
                case 20..<100: .once
                case 100..<200: .lock
                case 200..<210: .cancelled
                case 210..<220: .flawed
                case 220..<290: .pulled
                case 290..<380: .task
                case 380..<430: .novel
                case 430..<450: .parent
                default: .effect
                }
            let drawn: Route = chance(80) ? .broker : chance(60) ? .sql : .sqlLater
            let route = kind == .cancelled || kind == .flawed ? .sqlLater : drawn
            // No repeats or conflicts for poison jobs, to keep their checks simple, nor for flawed jobs, which do not keep their
            // key.
            let isPlain = kind == .poison || kind == .flawed
            return Item(
                index: index, kind: kind, route: route,
                repeats: !isPlain && chance(10) ? Int.random(in: 1...3, using: &random) : 0,
                hasConflict: !isPlain && chance(3), givesUp: chance(10),
                isRolledBack: route == .sql && chance(10),
                milliseconds: chance(2)
                    ? Int.random(in: 1_000...4_000, using: &random) : Int.random(in: 0...120, using: &random),
                failures: chance(6) ? Int.random(in: 1...2, using: &random) : 0,
                lock: "lock-\(Int.random(in: 1...Self.locks, using: &random))")
        }
        if groups > 0 { addGroups(groups, seed: seed) }
        addLinks(seed: seed)
        if hasUnruly { addUnrulyJobs() }
        for parent in items where parent.kind == .parent { addChildren(to: parent) }
    }

    /// Puts some `effect` jobs into groups. Pull workers run every other group. A group has one route, and its producer never gives
    /// up, because otherwise the order of arrival is not known.
    private mutating func addGroups(_ count: Int, seed: UInt64) {
        var random = SplitMix64(seed: seed).split("groups")
        for var item in items where item.kind == .effect && Int.random(in: 0..<10, using: &random) < 3 {
            let group = Int.random(in: 0..<count, using: &random)
            (item.group, item.kind) = (group, group.isMultiple(of: 2) ? .effect : .pulled)
            item.route = group % 4 < 2 ? .broker : .sql
            item.isRolledBack = item.isRolledBack && item.route == .sql
            (item.hasConflict, item.givesUp) = (false, false)
            items[item.index - 1] = item
        }
    }

    /// Lets most `effect` jobs from SQL wait for jobs that are enqueued a little before or after them. There is no cycle, because a
    /// later job is named only if it cannot wait itself.
    private mutating func addLinks(seed: UInt64) {
        var random = SplitMix64(seed: seed).split("links")
        func canWait(_ item: Item) -> Bool { item.kind == .effect && item.route != .broker && item.group == nil }
        var previous: Int?
        for item in items where canWait(item) && Int.random(in: 0..<4, using: &random) > 0 {
            var near = Set((0..<3).map { _ in item.index + Int.random(in: -30...30, using: &random) })
            // Some chains.
            if let previous, Bool.random(using: &random) { near.insert(previous) }
            for index in near.sorted()
            where (1...items.count).contains(index) && (index < item.index || !canWait(self[index])) {
                items[item.index - 1].after.append(Link(index: index, always: Bool.random(using: &random)))
            }
            previous = item.index
        }
    }

    /// Turns every 15th plain job into an unruly one. The kinds and the workers take turns.
    private mutating func addUnrulyJobs() {
        let plain = items.filter { $0.kind == .effect && $0.group == nil && $0.after.isEmpty && !$0.isRolledBack }
        for number in 0..<(plain.count / 15) {
            var item = plain[number * 15]
            (item.kind, item.givesUp) = ([Kind.hang, .leak, .crash][number % 3], false)
            item.unrulyType = "unruly.\(item.kind.rawValue)-\(number.isMultiple(of: 2) ? "alone" : "shared").v1"
            items[item.index - 1] = item
        }
    }

    private mutating func addChildren(to parent: Item) {
        let first = items.count + 1
        for index in first...first + 3 {
            var child = Item(
                index: index, kind: .effect, route: .handler, repeats: 0, hasConflict: false, givesUp: false,
                isRolledBack: false, milliseconds: 0, failures: 0, lock: "", parent: parent.index)
            if index == first + 3 {
                child.after = ([parent.index] + Array(first..<index)).map { Link(index: $0, always: false) }
            }
            items.append(child)
            items[parent.index - 1].children.append(child.wireKey)
        }
    }
}

// MARK: - Parameters

struct EffectWork: JobParameters {
    typealias Output = Int
    static let type: JobType = "chaos.effect.v1"
    let ms, failures: Int
    let nonce: String
    /// A job of a group also reports its start.
    var group: String?
}

struct ParentWork: JobParameters {
    static let type: JobType = "chaos.parent.v1"
    /// The keys of the jobs to enqueue. The last one waits for the others.
    let children: [String]
    let nonce: String
}

struct LockWork: JobParameters {
    typealias Output = Int64
    static let type: JobType = "chaos.lock.v1"
    let ms: Int
    let lock, nonce: String
}

struct OnceWork: JobParameters {
    static let type: JobType = "chaos.once.v1"
    let ms: Int
    let nonce: String
}

struct FailingWork: JobParameters {
    static let type: JobType = "chaos.failing.v1"
    let nonce: String
}

struct PoisonWork: JobParameters {
    static let type: JobType = "chaos.poison.v1"
    let nonce: String
}
