import FleetWeb

extension APITag {
    static let live = APITag(
        "live", "Events as they happen. The same are on the WebSocket `/ws`; see docs/how-to/live.md.")
}

extension RouteDescription {
    static let followEvents = RouteDescription(
        "followEvents", .live, "Get events as server-sent events.",
        query: [
            "topic": .string("Patterns, with commas between them.").examples("broadcast,job.*"),
            "after": .integer("Begin after this offset; -1 for all events.", in: -1...Int.max),
            "access_token": .string("A JWT, for browsers, which cannot set the header `Authorization`."),
        ], headers: ["Last-Event-ID": .integer("Replaces `after`.", in: -1...Int.max)], required: ["topic"],
        returns: .string(), mediaType: "text/event-stream", statuses: [200: "The events, until the token ends."])

    static let publishEvent = RouteDescription(
        "publishEvent", .live,
        "Publish an event. Events have no key. If you repeat this request, clients get the event twice.",
        query: ["topic": .string("Words with dots between them.").examples("user.ada")], required: ["topic"],
        body: .any("The event's data, at most 64 KiB."), statuses: [204: "The broker has stored the event."])

    static let listConnections = RouteDescription(
        "listConnections", .live, "List the clients of live events at this process.",
        query: [
            "user": .string("Only this user's."),
            "after": .integer("The last `id` of the previous page.", in: 0...Int.max),
            "limit": .integer(in: 1...1_000, default: 100),
        ],
        returns: .object(required: [
            "process": .string(), "count": .integer(), "sent": .integer(), "acknowledged": .integer(),
            "connections": .array(of: .object()),
        ]), statuses: [200: "The totals of this process, and a record for each client."])

    static let browserModule = RouteDescription(
        "browserModule", .live, "Get the JavaScript client for browsers.", returns: .string(),
        mediaType: "text/javascript")

    static let openWebSocket = RouteDescription(
        "openWebSocket", .live, "Open a WebSocket for events. It needs a token, which can be in `access_token`.",
        query: ["access_token": .string("A JWT.")],
        statuses: [101: "The WebSocket is open.", 426: "The request is no WebSocket handshake."],
        errors: [401, 403, 429])
}
