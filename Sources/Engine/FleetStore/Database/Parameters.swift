// How common values become parameters of statements.

import FleetModel
import PostgresClient

extension PostgresValue {
    /// A value for `limit`; nil for no limit.
    package static func limit(_ count: Int?) -> PostgresValue { count.map { .int64(Int64($0)) } ?? .null }

    static func optional(_ text: String?) -> PostgresValue { text.map { .text($0) } ?? .null }
    static func optional(_ number: Int64?) -> PostgresValue { number.map { .int64($0) } ?? .null }
    static func milliseconds(_ duration: Duration?) -> PostgresValue { optional(duration?.milliseconds) }
}

extension JobIdentity {
    /// The first two parameters of most statements about a job.
    var values: [PostgresValue] { [.text(subsystem), .text(key)] }
}

extension WorkerEpoch {
    /// The first two parameters of most statements about a worker.
    package var values: [PostgresValue] { [.int64(worker), .integer(epoch)] }
}

extension [JobIdentity] {
    /// Subsystems and keys.
    var values: [PostgresValue] { [.textArray(map(\.subsystem)), .textArray(map(\.key))] }
}
