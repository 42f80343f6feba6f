/// # DevTools
///
/// Controls a browser with the Chrome DevTools Protocol, over a socket that the browser inherits (`--remote-debugging-pipe`). No
/// port is open, so no other user of the machine can control it.
///
/// ```
///  session.send(command) ──JSON, NUL──▶ socket ──▶ browser
///       ▲                                             │
///       │ answer                                      ▼
///  PendingCall  ◀── MessageScanner ◀── MessageFrames ◀── an event loop of NIO
///  subscribers  ◀──┘  finds the parts of a message; the receiver decodes them
///
/// Sessions are flat: each message of a page has the session's id, and all sessions share one socket. A command always ends: with
/// an answer, at its deadline, or when the session or the connection closes. Messages without a receiver are dropped and counted.
///
/// This module has the commands that a pool of browsers needs. Other modules define their own, as ``DevToolsCommand``.
package enum DevTools {}

/// A command with typed parameters and a typed answer.
///
/// The command's properties are its parameters as JSON; nil ones are left out.
package protocol DevToolsCommand: Encodable, Sendable {
    associatedtype Answer: DevToolsAnswer = NoAnswer
    /// The method in the protocol, such as `Page.navigate`.
    static var method: String { get }
}

/// The answer to a command.
package protocol DevToolsAnswer: Sendable {
    init(json: JSONSlice) throws
}

extension DevToolsAnswer where Self: Decodable {
    package init(json: JSONSlice) throws { self = try json.decode(Self.self) }
}

/// For commands whose answer is empty.
package struct NoAnswer: DevToolsAnswer {
    package init(json: JSONSlice) {}
}

/// An event, which the browser sends once its domain is enabled.
package protocol DevToolsEvent: Decodable, Sendable {
    /// The method in the protocol, such as `Page.loadEventFired`.
    static var method: String { get }
}
