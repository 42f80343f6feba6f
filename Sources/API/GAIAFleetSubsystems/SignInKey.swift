import Digests
import FleetModel
import FoundationEssentials
import StoredFormats

/// The setting `browser.sign_in_key`, and the formats of stored sign-ins.
///
/// | format | content |
/// |---|---|
/// | 1 | the sign-in's JSON, as release 0.1.0 writes it |
/// | 2 | `{"format":2,"sealed":"BASE64"}`, encrypted for the sign-in's name |
struct SignInKey: Sendable {
    private struct Envelope: Decodable { let sealed: Data }

    private let key: SealingKey

    static let bytesMin = 32
    private static let format = 2

    init(_ secret: String) { key = SealingKey(secret: secret, purpose: "gaia sign-in") }

    /// Whether the content has no mark of a format after the first.
    static func isPlain(_ stored: [UInt8]) -> Bool { UnknownFormat(ofDocument: stored).version == nil }

    func seal(_ content: [UInt8], as name: String) -> [UInt8] {
        let sealed = Data(key.seal(content, label: name)).base64EncodedString()
        return Array(#"{"format":\#(Self.format),"sealed":"\#(sealed)"}"#.utf8)
    }

    /// Its failures are transient, because the next attempt can reach a worker with the key, or a newer one.
    static func open(_ stored: [UInt8], named name: String, with key: SignInKey?) throws(JobFailure) -> [UInt8] {
        guard let version = UnknownFormat(ofDocument: stored).version else { return stored }
        // `try?`: the errors of a decoder can quote the content.
        guard version == format, let envelope = try? JSONDecoder().decode(Envelope.self, from: Data(stored)) else {
            let problem =
                version == format
                ? "has an unknown format; save it again"
                : "has format \(version), and this program reads only formats 1 and \(format); upgrade the program"
            throw JobFailure(.transient, code: "browser.unknown-format", message: "the sign-in '\(name)' \(problem)")
        }
        guard let key else { throw missing }
        guard let content = key.key.open(Array(envelope.sealed), label: name) else {
            throw JobFailure(
                .transient, code: "browser.sign-in-key",
                message: "the sign-in '\(name)' was not encrypted with this worker's browser.sign_in_key; "
                    + "give all workers the same key, or save the sign-in again")
        }
        return content
    }

    static let missing = JobFailure(
        .transient, code: "browser.sign-in-key",
        message: "saved sign-ins are encrypted, and this worker has no key; set browser.sign_in_key_file to a file "
            + "with a random text of at least \(bytesMin) bytes, the same for all workers")
}
