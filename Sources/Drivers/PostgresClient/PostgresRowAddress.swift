/// A `tid`: where a version of a row is in its table. An update gives the row another address, and another row can get the old one.
package struct PostgresRowAddress: Sendable, Hashable {
    let block: UInt32
    let offset: UInt16
}

extension PostgresRowAddress: PostgresDecodable {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> PostgresRowAddress {
        guard cell.builtIn == .tid, let block = cell.number(UInt32.self), let offset = cell.number(UInt16.self, at: 4)
        else { throw cell.mismatch("PostgresRowAddress") }
        return PostgresRowAddress(block: block, offset: offset)
    }
}
