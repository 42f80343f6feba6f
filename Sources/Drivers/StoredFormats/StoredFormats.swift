#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Tells version 1 of a stored document or cursor from all other formats.
///
/// | | version 1 | a later version, such as 2 |
/// |---|---|---|
/// | a document | has no mark | is one JSON object with the member `"format": 2` |
/// | a cursor | has no mark | begins with `/v2/` |
///
/// Version 1 has no mark because release 0.1.0 writes none.
package enum StoredFormat {
    package static let version = 1

    /// Reads a document that is always written whole.
    ///
    /// - Throws: unless it is of version 1. A member that `Document` lacks makes it another format, because it can change what the
    ///   others mean.
    package static func decode<Document: Codable>(_: Document.Type, from bytes: [UInt8]) throws(UnknownFormat)
        -> Document
    {
        let outline = Outline(Data(bytes))
        // `try?`: the errors of a decoder can quote the content, which can be a secret.
        guard let outline, outline.format ?? version == version,
            let document = try? JSONDecoder().decode(Document.self, from: Data(bytes)),
            let known = (try? JSONEncoder().encode(document)).flatMap(Outline.init),
            outline.members.isSubset(of: known.members)
        else { throw UnknownFormat(ofDocument: bytes) }
        return document
    }

    /// Reads a document that is written in place.
    ///
    /// - Returns: nil if a crash has torn it. That leaves nothing, a broken JSON object, or zeros where a block was not written.
    package static func decodeUnlessTorn<Document: Codable>(_ type: Document.Type, from bytes: [UInt8])
        throws(UnknownFormat) -> Document?
    {
        if [nil, 0, UInt8(ascii: "{")].contains(bytes.first), Outline(Data(bytes)) == nil { return nil }
        return try decode(type, from: bytes)
    }

    /// - Throws: if the cursor has the mark of a later version. No cursor of version 1 begins with a slash.
    package static func check(cursor: String) throws(UnknownFormat) {
        guard cursor.hasPrefix("/v"), let mark = Int(cursor.dropFirst(2).prefix { $0 != "/" }), mark > version
        else { return }
        throw UnknownFormat(version: mark)
    }
}

/// Something stored is not in a format that this program reads. Its description continues a sentence that names the thing.
package struct UnknownFormat: Error, Sendable, Equatable, CustomStringConvertible {
    /// Nil unless it has the mark of a later version.
    package let version: Int?

    package init(version: Int?) { self.version = version }

    package init(ofDocument bytes: [UInt8]) {
        version = Outline(Data(bytes))?.format.flatMap { $0 > StoredFormat.version ? $0 : nil }
    }

    package var description: String {
        let own = "this program reads only format \(StoredFormat.version)"
        guard let version else { return "has an unknown format, and \(own)" }
        return "has format \(version), and \(own); upgrade the program"
    }
}

/// The top level of a JSON object.
private struct Outline: Decodable {
    private struct Name: CodingKey {
        let stringValue: String
        var intValue: Int? { nil }

        init(stringValue: String) { self.stringValue = stringValue }
        init?(intValue: Int) { nil }
    }

    let format: Int?
    /// The names of the others. A `format` that is not a number is among them.
    let members: Set<String>

    /// Fails unless the data is one JSON object.
    init?(_ data: Data) {
        guard let outline = try? JSONDecoder().decode(Self.self, from: data) else { return nil }
        self = outline
    }

    init(from decoder: any Decoder) throws {
        let object = try decoder.container(keyedBy: Name.self)
        format = try? object.decode(Int.self, forKey: Name(stringValue: "format"))
        members = Set(object.allKeys.map(\.stringValue)).subtracting(format == nil ? [] : ["format"])
    }
}
