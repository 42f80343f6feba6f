import Digests
import FleetOperator
import FleetStore
import FleetWeb
import NIOCore

/// What a client of live events can do.
struct LiveGrant: Sendable {
    let caller: Caller
    /// The patterns that features allow it, besides its grants `topic:`.
    let topics: [TopicPattern]
    let access: JobAccess

    static let kinds = [
        kind("topic", "Follow the live events that match.", roles: [.operator]),
        kind("publish", "Publish live events that match.", roles: []),
    ]

    private static func kind(_ name: String, _ help: String, roles: [TokenRole]) -> GrantKind {
        GrantKind(
            name, scope: "PATTERN", help: help, widest: "#", roles: roles, isForUsers: true,
            covers: { held, needed in (try? TopicPattern(held).covers(TopicPattern(needed))) == true },
            flaw: { scope in
                do throws(Problem) { _ = try TopicPattern(scope) } catch { return error.detail }
                return nil
            })
    }

    /// Parses a pattern, and checks that the client can subscribe to it.
    func readable(_ text: String) throws(Problem) -> TopicPattern {
        let pattern = try TopicPattern(text)
        if !topics.contains(where: { $0.covers(pattern) }) { try caller.require(Grant("topic", text)) }
        return pattern
    }

    /// The message for this client. Nil if it must not see the event.
    func message(of event: LiveEvent) -> ByteBuffer? {
        guard let job = event.about else { return event.json }
        // An event does not name the subject of its job. But the keys of the jobs that a user has sent have that user's prefix.
        let isOwn = access.keyPrefix.map { job.key?.utf8.starts(with: $0.utf8) == true } == true
        let level = access.level(of: job.type, subject: isOwn ? access.user : nil)
        return level == .whole ? event.json : level == .masked ? event.masked ?? event.json : nil
    }
}

extension Caller {
    /// Who has published an event. Nothing can be erased from the stream, so it does not name a user.
    var sender: String { user.map { "user:\(Digest.sha256($0))" } ?? principal }

    func checkPublishing(to topic: String) throws(Problem) {
        let pattern = try TopicPattern(topic)
        try require(Grant("publish", topic))
        guard !pattern.hasWildcard, topic != LiveEvent.markerTopic, !LiveEvent.isOfFleet(pattern.words) else {
            throw .badRequest(
                "you cannot publish to '\(topic)'; use a topic of your own without '*' and '#', such as lesson.7.chat")
        }
    }
}
