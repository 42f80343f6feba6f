import AMQPClient
import FleetBroker
import FleetModel
import FleetOperator
import FleetStore
import NIOCore

/// A message of the stream `gaia.live`, encoded once for all clients.
struct LiveEvent: Sendable {
    /// The job that an event of the fleet is about.
    struct About {
        /// As for `JobAccess.level`. A rejected message can contain jobs of any type.
        let type: String
        let key: String?
    }

    let offset: Int64
    let about: About?
    /// Nil for a marker, which no client gets (see ``LiveStream``).
    let topic: TopicPattern.Words?
    /// Whether it is the fleet's notice that events about jobs may be missing.
    let isGap: Bool
    let json: ByteBuffer
    /// The same for viewers, if it has a note of a job.
    private(set) var masked: ByteBuffer?

    /// Markers go directly to the stream, so its name is their routing key.
    static let markerTopic = LiveStream.name
    /// The header with the caller who has published an event.
    static let userHeader = "gaia-user"

    /// Nil if the delivery is not from a stream.
    ///
    /// - Parameter base: see ``StreamOrigin``.
    init?(_ delivery: AMQPDelivery, base: Int64) {
        guard let offset = delivery.streamOffset.map({ base + $0 }) else { return nil }
        self.offset = offset
        let isGap = delivery.routingKey == OutboxEvent.gap && delivery.properties.type == "gaia.\(OutboxEvent.gap)"
        self.isGap = isGap
        topic = isGap || delivery.routingKey == Self.markerTopic ? nil : TopicPattern.words(of: delivery.routingKey)
        let rejection = delivery.formatRejection
        if topic.map(Self.isOfFleet) == true {
            let (event, key) = (rejection == nil ? try? RawJSON(delivery.body) : nil, delivery.routingKey)
            let type = key == "job.rejected" ? nil : event?["data"]?["type"]?.string
            about = About(type: type ?? (key.hasPrefix("session.") ? "session" : "*"), key: event?["subject"]?.string)
        } else {
            about = nil
        }
        json = .message("event") { json in
            json.member("offset", offset)
            json.member("topic", delivery.routingKey)
            if case .string(let user)? = delivery.properties.headers[Self.userHeader] { json.member("from", user) }
            if let rejection {
                json.member("omitted_reason", rejection.description)
                json.member("data", json: "null")
            } else if delivery.flaws.contains(.oversize) {
                json.member("omitted_bytes", delivery.bodyBytes)
                json.member("data", json: "null")
            } else if let data = try? RawJSON(delivery.body) {
                json.member("data", json: data.text)
            } else {
                json.member("data", String(decoding: delivery.body, as: UTF8.self))
            }
        }
        // The other events of the fleet have no text that comes from a job.
        guard about != nil, delivery.routingKey.hasPrefix("job.progress") else { return }
        let text = String(buffer: json)
        let shown = ViewerMask(hiding: ["data", "data", "progress", "note"]).json(text)
        if shown != text { masked = ByteBuffer(string: shown) }
    }

    /// Whether a topic is one that only the fleet publishes.
    static func isOfFleet(_ topic: TopicPattern.Words) -> Bool {
        ["job", "subject", "session"].contains { topic.first?.elementsEqual($0.utf8) == true }
    }

    /// About how much memory it needs.
    var bytes: Int { json.storageCapacity + (masked?.storageCapacity ?? 0) + 32 * (topic?.count ?? 0) + 256 }
}

extension ByteBuffer {
    /// A message to a client: a JSON object on one line.
    static func message(_ type: String, _ members: (inout JSONWriter) -> Void) -> ByteBuffer {
        let json = JSONWriter.object { json in
            json.member("type", type)
            members(&json)
        }
        return ByteBuffer(bytes: json.bytes)
    }
}
