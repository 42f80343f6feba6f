/// What happened in a world, to compare two runs and to explain a failure.
struct History: Sendable {
    enum Fact: String, Sendable, CaseIterable {
        case published = "producer publishes"
        case acknowledged = "the producer gets a confirm for publish"
        case delivered = "is delivered"
        case claimed = "claims it, token"
        case claimedRemotely = "picks and claims it, token"
        case picked = "picks it"
        case stored = "stores it in the backlog"
        case swept = "ends stale deliveries of the backlog:"
        case reviewed = "has a verdict on its dependency"
        case answered = "gets an answer to its claim, code"
        case refused = "cannot run it; ended by the ledger (0 or 1):"
        case begun = "starts its handler, token"
        case effect = "has its effect, token"
        case givenBack = "returns messages:"
        case consuming = "consumes for this many slots:"
        case settling = "has an outcome for token"
        case settled = "has its outcome stored, token"
        case fenced = "is fenced, token"
        case result = "publishes its result"
        case reply = "publishes a reply to publish"
        case deadLetter = "dead-letters the message of publish"
        case staged = "publishes it when it is due"
        case deleted = "deletes the rows that it published:"
        case cancelled = "is cancelled"
        case lock = "holds a lock, token"
        case guarded = "makes a guarded write, token"
        case registered = "is registered as"
        case epoch = "begins epoch"
        case lost = "has lost its lease"
        case epochEnded = "ends the epoch of worker"
        case leads = "leads, term"
        case crashed = "crashes"
        case paused = "is paused"
        case continued = "is resumed"
        case cut = "is cut off"
        case repaired = "is connected again"
        case drained = "has drained"
        case fault = "fault number"
    }

    struct Line: Sendable {
        let time: Int64
        let actor: String
        let fact: Fact
        let key: Int
        let number: Int64
    }

    private(set) var lines: [Line] = []
    /// The FNV-1a hash of all lines.
    private(set) var hash: UInt64 = 0xCBF2_9CE4_8422_2325

    mutating func note(_ line: Line) {
        lines.append(line)
        mix(UInt64(bitPattern: line.time))
        mix(UInt64(bitPattern: Int64(line.key)))
        mix(UInt64(bitPattern: line.number))
        for byte in line.actor.utf8 { mix(UInt64(byte)) }
        for byte in line.fact.rawValue.utf8 { mix(UInt64(byte)) }
    }

    private mutating func mix(_ value: UInt64) { hash = (hash ^ value) &* 0x100_0000_01B3 }

    /// The lines about a job, and those that concern the whole world.
    func timeline(of key: Int?) -> String {
        lines.filter { key == nil || $0.key == key || $0.key < 0 }.map { line in
            let time = String(line.time)
            let job = line.key < 0 ? "" : "job \(line.key): "
            let pad = String(repeating: " ", count: max(0, 7 - time.count))
            return "\(pad)\(time) ms  \(job)\(line.actor) \(line.fact.rawValue) \(line.number)"
        }.joined(separator: "\n")
    }
}
