/// The exchanges and queues that exist while `gaia topology apply` replaces a queue. They are the whole record of the move.
///
/// ```
///  sources ──▶ gate ──▶ the queue ──▶ old ──┐
///               ╎           ▲               │
///               ╎           └───── back ◀───┤
///               └╌╌▶ new ───────────────────┘     while the queue is not bound to the gate
/// ```
///
/// All are fanout exchanges, so messages keep their routing keys. `old` and `new` each have a queue of the same name.
package struct QueueMove: Sendable {
    /// This exchange exists while any move is unfinished.
    package static let mark = "gaia.move"

    package let queue: String
    /// Takes the place of the queue in all its bindings. Its alternate exchange is ``new``.
    package var gate: String { "\(Self.mark).\(queue)" }
    /// Keeps the messages that the queue had.
    package var old: String { gate + ".old" }
    /// Keeps the messages that arrive during the move.
    package var new: String { gate + ".new" }
    /// Leads to the queue. It exists from when the messages begin to return.
    package var back: String { gate + ".back" }
    /// An exchange that says that the gate has bindings of users. Only the management plugin can list them.
    package var foreign: String { gate + ".foreign" }
    /// An exclusive queue of the connection that moves.
    package var lock: String { gate + ".lock" }
    /// An exclusive queue that refuses all messages.
    package var full: String { gate + ".full" }

    /// This exchange exists while `old` can have jobs of `gaia.ordered`. It has the name of that queue, because the broker can
    /// hide all other parts of a move from a dispatcher.
    package static let orderedMark = FleetBroker.orderedQueue

    package init(of queue: String) { self.queue = queue }

    /// The queue that a message belongs to, also if it waits in `old` or `new`.
    package static func owner(of name: String) -> String {
        guard name.hasPrefix(mark + "."), name.hasSuffix(".old") || name.hasSuffix(".new") else { return name }
        return String(name.dropFirst(mark.count + 1).dropLast(4))
    }
}
