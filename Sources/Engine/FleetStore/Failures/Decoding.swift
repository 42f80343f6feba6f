import Digests
import FleetModel
import PostgresClient

/// Names a message in `gaia.decoding`.
package struct DecodingName: Sendable, Hashable {
    fileprivate let text: String

    package init(_ subsystem: String, _ key: String?, _ payload: [UInt8]) {
        text = Digest.sha256("\(subsystem)/\(key ?? "")") + Digest.sha256(payload)
    }

    fileprivate init(text: String) { self.text = text }
}

/// Each method can be called again if its answer was lost.
extension FleetStore {
    /// Notes that a worker is about to decode these payloads.
    ///
    /// - Returns: those that another worker has begun to decode and has not finished, each with the number of workers that have
    ///   begun to decode it alone.
    package func beginDecoding(_ names: [DecodingName], by worker: Int64) async throws -> [DecodingName: Int] {
        // A note must outlast its worker, but not a crash of the database.
        try await pool.execute(SQL.decodingBegin(names: names.map(\.text), worker: worker).committedLazily)
            .reduce(into: [:]) { $0[DecodingName(text: $1.name)] = $1.triesAlone }
    }

    /// Notes that a worker is about to decode this payload and no other suspect.
    package func decodeAlone(_ name: DecodingName, by worker: Int64) async throws {
        try await pool.execute(SQL.decodingAlone(name: name.text, worker: worker).committedLazily)
    }

    /// Deletes the notes of payloads that were decoded. It waits for the disk, because a note that came back would blame its payload.
    package func endDecoding(_ names: [DecodingName]) async throws {
        if !names.isEmpty { try await pool.execute(SQL.decodingEnd(names: names.map(\.text))) }
    }
}
