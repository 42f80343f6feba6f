/// The name of a signal and the type of its payload. Declare it once, and use it in the handler, in the sender and in tests.
///
/// ```swift
/// extension Order {
///     static let approved = JobSignal<Approval>("approved")
///     static let packed = JobSignal<Void>("packed")
/// }
/// ```
///
/// The payload must be `Codable`. Use `Void` for a signal without a payload, and ``RawJSON`` for any JSON.
public struct JobSignal<Payload>: Sendable {
    /// The name that other senders use, such as `gaia job signal`.
    public let name: String

    /// Declares a signal.
    ///
    /// - Parameter name: 1 to 200 bytes of printable text without a slash. It is checked when the signal is sent or awaited.
    public init(_ name: String) { self.name = name }
}
