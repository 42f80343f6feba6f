/// Tracks the unconfirmed publishes of one channel. Pure.
///
/// The broker numbers publishes from 1. The slots form a ring buffer over those numbers. `window` limits how many publishes can
/// be unconfirmed.
package struct ConfirmTracker<Ticket> {
    /// The ring is larger than the window, so that one unconfirmed message at the front does not stop all others at once.
    private static var spanFactor: Int { 4 }

    private var slots: [Ticket?]
    private let mask: UInt64
    private let window: Int
    /// The oldest number that may be unconfirmed.
    private var base: UInt64 = 1
    /// The number of the next publish.
    private var next: UInt64 = 1
    /// The broker returns messages in publishing order, so the search for the next one starts here.
    private var returnCursor: UInt64 = 1

    package private(set) var open = 0

    package init(window: Int) {
        precondition(window > 0, "the window must be at least 1")
        self.window = window
        var capacity = 1
        while capacity < window * Self.spanFactor { capacity *= 2 }
        slots = Array(repeating: nil, count: capacity)
        mask = UInt64(capacity - 1)
    }

    package var hasRoom: Bool { open < window && next - base < UInt64(slots.count) }

    /// Records an encoded publish. Returns its number.
    @discardableResult
    package mutating func sent(_ ticket: Ticket) -> UInt64 {
        precondition(hasRoom, "a publish was sent although the window is full")
        slots[Int(next & mask)] = ticket
        next += 1
        open += 1
        return next - 1
    }

    /// Handles a confirm. Calls `settled` in publishing order. Unknown and repeated numbers are ignored.
    package mutating func settle(_ number: UInt64, multiple: Bool, _ settled: (Ticket) -> Void) {
        // Number zero with `multiple` means all publishes so far.
        let upper = number == 0 && multiple ? next - 1 : number
        guard upper < next, upper >= base else { return }
        var current = multiple ? base : upper
        while current <= upper {
            if let ticket = slots[Int(current & mask)] {
                slots[Int(current & mask)] = nil
                open -= 1
                settled(ticket)
            }
            current += 1
        }
        while base < next, slots[Int(base & mask)] == nil { base += 1 }
    }

    /// Finds the ticket of a returned message: the first open one after the last returned one for which `fits` is true.
    package mutating func returned(where fits: (Ticket) -> Bool) -> Ticket? {
        var current = max(base, returnCursor)
        while current < next {
            if let ticket = slots[Int(current & mask)], fits(ticket) {
                returnCursor = current + 1
                return ticket
            }
            current += 1
        }
        return nil
    }

    /// Drops tickets that nobody waits for. A late confirm of one is ignored.
    package mutating func forget(where isAbandoned: (Ticket) -> Bool) {
        for number in base..<next {
            if let ticket = slots[Int(number & mask)], isAbandoned(ticket) {
                slots[Int(number & mask)] = nil
                open -= 1
            }
        }
        while base < next, slots[Int(base & mask)] == nil { base += 1 }
    }

    /// Call it when the channel is closed. Passes every open ticket to `lost`, in publishing order, and restarts at number 1.
    package mutating func reset(_ lost: (Ticket) -> Void) {
        while base < next {
            if let ticket = slots[Int(base & mask)] {
                slots[Int(base & mask)] = nil
                lost(ticket)
            }
            base += 1
        }
        base = 1
        next = 1
        returnCursor = 1
        open = 0
    }
}
