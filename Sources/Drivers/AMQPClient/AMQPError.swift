/// An error from the broker or its connection.
///
/// `message` is for people. It says what happened and what to do, and never contains a password.
package struct AMQPError: Error, Sendable, Equatable, CustomStringConvertible {
    package enum Kind: Sendable, Equatable {
        /// No endpoint could be reached: connection refused, no route, unknown host name, or the handshake failed.
        case unreachable
        /// The broker rejected the user or password.
        case credentialsRefused
        /// The broker has no virtual host of this name.
        case virtualHostNotFound
        /// The user lacks a permission.
        case accessRefused
        /// An exchange or queue is missing, and this user may not declare it. Another user can.
        case topologyMissing
        /// The server's certificate or our own TLS files are invalid.
        case tls
        /// An established connection was lost.
        case connectionLost
        /// The broker closed the connection, with this AMQP reply code.
        case closedByBroker(code: Int)
        /// The broker closed the channel, with this AMQP reply code and text.
        case channelClosed(code: Int, reason: String)
        /// The broker did not answer, or accepted no data, within the time limit.
        case timeout
        /// The URL or another part of the configuration is invalid.
        case invalidURL
        /// A message arrived with headers that librabbitmq cannot decode. The consumer rejects it and reconnects.
        case undecodable
        /// The broker or the client violated the protocol.
        case protocolViolation
        /// The object is closed.
        case closed
    }

    package let kind: Kind
    package let message: String
    /// Whether a retry cannot fix the error. `run()` throws such errors until its first connection is up, and retries all others.
    package let isPermanent: Bool

    /// - Parameter isPermanent: nil to derive it from the kind.
    package init(_ kind: Kind, _ message: String, isPermanent: Bool? = nil) {
        self.kind = kind
        self.message = message
        self.isPermanent = isPermanent ?? Self.isUsuallyPermanent(kind)
    }

    package var description: String { message }

    private static func isUsuallyPermanent(_ kind: Kind) -> Bool {
        switch kind {
        case .credentialsRefused, .virtualHostNotFound, .accessRefused, .tls, .invalidURL: true
        // A closed channel can mean a missing queue that is declared later. The code that declares the topology decides that.
        case .unreachable, .connectionLost, .closedByBroker, .channelClosed, .timeout, .undecodable, .protocolViolation,
            .closed, .topologyMissing:
            false
        }
    }
}

/// The reply codes of AMQP 0-9-1 that we handle.
enum ReplyCode {
    static let success = 200
    static let noRoute = 312
    static let accessRefused = 403
    static let notFound = 404
    static let preconditionFailed = 406
    static let commandInvalid = 503
    static let notAllowed = 530
    static let internalError = 541
}
