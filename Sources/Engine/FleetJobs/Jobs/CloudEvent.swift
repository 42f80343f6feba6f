#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Writes results and events as CloudEvents 1.0 documents in structured JSON.
package enum CloudEvent {
    /// - Parameters:
    ///   - id: for an event that is stored, and so can be written again: the same id each time. Nil gives a random one.
    ///   - source: the subsystem or worker that the event is about.
    ///   - time: when it happened; nil for now.
    ///   - data: writes the members of the event's `data`.
    package static func document(
        id: String? = nil, source: String, type: String, subject: String, time: String? = nil,
        reserving capacity: Int = 256,
        _ data: (inout JSONWriter) -> Void
    ) -> [UInt8] {
        JSONWriter.object(reserving: capacity) { json in
            json.member("specversion", "1.0")
            json.member("id", id ?? UUID().uuidString.lowercased())
            json.member("source", "/gaia/\(source)")
            json.member("type", "gaia.\(type)")
            json.member("subject", subject)
            json.member("time", time ?? now)
            json.member("datacontenttype", "application/json")
            json.beginObject("data")
            data(&json)
            json.endObject()
        }.bytes
    }

    /// With six digits after the seconds, like the times from the ledger.
    private static var now: String {
        let (seconds, milliseconds) = WallClock.milliseconds.quotientAndRemainder(dividingBy: 1_000)
        let whole = RFC3339.text(Date(timeIntervalSince1970: Double(seconds))) ?? ""
        return "\(whole.dropLast()).\(String(1_000 + milliseconds).dropFirst())000Z"
    }
}
