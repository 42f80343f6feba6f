/// An exchange or a queue of the broker.
package struct BrokerPart: Sendable, Hashable, CustomStringConvertible {
    package enum Kind: String, Sendable {
        case exchange, queue
    }

    package let kind: Kind
    package let name: String

    package init(kind: Kind, name: String) { (self.kind, self.name) = (kind, name) }

    /// For example `the queue gaia.dead`.
    package var description: String { "the \(kind.rawValue) \(name)" }
}
