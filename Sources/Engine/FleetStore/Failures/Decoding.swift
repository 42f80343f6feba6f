import Digests
import FleetModel
import PostgresClient

/// Names a message in `gaia.decoding`.
package struct DecodingName: Sendable, Hashable {
    fileprivate let text: String

    package init(_ subsystem: String, _ key: String?, _ payload: [UInt8]) {
        text = Digest.sha256(Array("\(subsystem)/\(key ?? "")\n".utf8) + payload)
    }

    fileprivate init(text: String) { self.text = text }
}

/// What it means that another worker has begun to decode a payload, and has not finished.
package enum DecodingVerdict: String, Sendable {
    /// Something else can have stopped that worker. Decode the payload alone.
    case suspect
    /// That worker has decoded it alone, and is not known to be dead yet. Ask again soon.
    case undecided
    /// The payload kills workers.
    case guilty
}

/// Each method can be called again if its answer was lost.
extension FleetStore {
    /// Notes that a worker is about to decode these payloads.
    ///
    /// - Returns: a verdict for each that it must not decode together with the others.
    package func beginDecoding(
        _ names: [DecodingName], by owner: WorkerEpoch
    ) async throws -> [DecodingName: DecodingVerdict] {
        let rows = try await lazily(SQL.decodingBegin, owner.values + [.textArray(names.map(\.text))])
        return try rows.reduce(into: [:]) { verdicts, row in
            verdicts[DecodingName(text: try row.get("name"))] = DecodingVerdict(rawValue: try row.get("verdict"))
        }
    }

    /// Notes that a worker is about to decode this payload and no other suspect.
    package func decodeAlone(_ name: DecodingName, by owner: WorkerEpoch) async throws {
        _ = try await lazily(SQL.decodingAlone, owner.values + [.text(name.text)])
    }

    /// Deletes the notes of payloads that were decoded. It waits for the disk, because a note that came back would blame its payload.
    package func endDecoding(_ names: [DecodingName]) async throws {
        if !names.isEmpty { try await pool.execute(SQL.decodingEnd, [.textArray(names.map(\.text))]) }
    }

    /// A note must outlast its worker, but not a crash of the database.
    private func lazily(_ statement: PostgresStatement, _ values: [PostgresValue]) async throws -> PostgresRows {
        try await pool.pipeline([(SQL.commitLazily, []), (statement, values)])[1]
    }
}
