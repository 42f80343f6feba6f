extension PostgresRow {
    /// Reads a `real[]` without nulls, such as an embedding.
    package func floats(_ column: Int) throws(PostgresError) -> [Float] { try get(column, as: RealArray.self).numbers }
}

/// The binary format of a `real[]` is a header of 20 bytes, and then 4 bytes of length before each number.
private struct RealArray: PostgresDecodable {
    let numbers: [Float]

    static func decode(_ cell: PostgresCell) throws(PostgresError) -> RealArray {
        try cell.withBytes { (bytes) throws(PostgresError) in
            guard let bytes, bytes.count % 8 == 4 else { throw cell.mismatch("a vector") }
            return RealArray(
                numbers: (0..<max(0, bytes.count - 20) / 8).map {
                    Float(bitPattern: bytes.loadUnaligned(fromByteOffset: 24 + 8 * $0, as: UInt32.self).bigEndian)
                })
        }
    }
}
