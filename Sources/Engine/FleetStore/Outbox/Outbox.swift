import FleetModel
import PostgresClient

/// An event that a transaction has committed, and that the broker has not confirmed yet.
package struct OutboxEvent: Sendable {
    package let id: Int64
    package let topic, type: String
    package let isMandatory: Bool
    /// A CloudEvent. If it is published again, it has the same id.
    package let document: [UInt8]
}

extension FleetStore {
    /// Is notified when the outbox has new events.
    package static let outboxChannel = "gaia_outbox"

    /// The oldest events; none if the term has ended.
    package func outbox(atMost limit: Int, term: Int64) async throws -> [OutboxEvent] {
        try await pool.execute(SQL.outboxRead(term: term, limit: limit)).map { row in
            let data = try RawJSON(row.data).members ?? []
            let time = row.at.iso8601
            return OutboxEvent(
                id: row.id, topic: row.topic, type: row.type, isMandatory: row.isMandatory,
                document: CloudEvent.document(
                    // The number alone is issued again after a restore.
                    id: "\(row.id)/\(time)", source: "outbox", type: row.type, subject: row.subject, time: time
                ) { json in for (name, value) in data { json.member(named: name, json: value.text) } })
        }
    }

    /// Lets later events overtake these, which the broker has refused.
    package func postpone(_ events: [OutboxEvent]) async throws {
        if !events.isEmpty { try await pool.execute(SQL.outboxPostpone(ids: events.map(\.id))) }
    }

    package func published(_ events: [OutboxEvent]) async throws {
        if !events.isEmpty { try await pool.execute(SQL.outboxDelete(ids: events.map(\.id))) }
    }
}
