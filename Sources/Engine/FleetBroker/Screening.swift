import AMQPClient
import FleetModel

/// Removes erased people from messages. Only the ledger knows who is erased, so the caller asks it.
extension DeadLetter {
    package typealias DeclaredJob = (type: String, subject: String?, payload: String)
    /// Whether a job declares an erased person, and if it is for others too, its payload without them.
    package typealias Verdict = (namesErased: Bool, rest: String?)

    /// The jobs of a request to the dispatcher. Nil if it is the message of a job.
    private var requested: [RawJSON]? {
        guard
            [queue, delivery.queue].contains(FleetBroker.enqueueQueue)
                || delivery.exchange == FleetBroker.enqueueExchange
        else { return nil }
        // A body that is not JSON declares nobody.
        guard let json = try? RawJSON(delivery.body) else { return [] }
        return (json["jobs"] ?? json).elements ?? [json]
    }

    /// Empty if its format is unknown.
    package var jobs: [DeclaredJob] {
        if delivery.formatRejection != nil { return [] }
        if let requested {
            return requested.map { ($0["type"]?.string ?? "", $0["subject"]?.string, $0["payload"]?.text ?? "{}") }
        }
        return [(type, delivery.text(ofHeader: JobHeader.subject), String(decoding: delivery.body, as: UTF8.self))]
    }

    /// - Parameter verdicts: one for each of ``jobs``.
    /// - Returns: the body without erased people; empty if it is for nobody else. Nil if it declares none.
    package func body(after verdicts: [Verdict]) -> [UInt8]? {
        guard verdicts.contains(where: { $0.namesErased }) else { return nil }
        guard let requested else { return Array((verdicts[0].rest ?? "").utf8) }
        let left = zip(requested, verdicts).compactMap { job, verdict -> String? in
            guard verdict.namesErased else { return job.text }
            guard let rest = verdict.rest else { return nil }
            let json = JSONWriter.object { json in
                for (name, value) in job.members ?? [] {
                    json.member(named: name, json: name == "payload" ? rest : value.text)
                }
            }
            return String(decoding: json.bytes, as: UTF8.self)
        }
        return left.isEmpty ? [] : Array(#"{"jobs":[\#(left.joined(separator: ","))]}"#.utf8)
    }
}

extension Rejection {
    /// Call it before a message is dead-lettered: one that was in its queue during an erasure must not bring the person back.
    ///
    /// - Returns: whether the message is for nobody else, and so must be dropped.
    package mutating func screen(
        _ delivery: inout AMQPDelivery, by ledger: ([DeadLetter.DeclaredJob]) async throws -> [DeadLetter.Verdict]
    ) async throws -> Bool {
        let letter = DeadLetter(delivery)
        let jobs = letter.jobs
        guard !jobs.isEmpty, let body = letter.body(after: try await ledger(jobs)) else { return false }
        delivery.body = body
        self = Rejection(reason, "it names an erased person, so the details are left out")
        return body.isEmpty
    }
}
