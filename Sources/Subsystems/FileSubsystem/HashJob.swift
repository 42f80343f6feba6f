import Digests
import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// The parameters of `file.hash.v1`.
package struct HashParameters: FileJob, ReadingParameters {
    package typealias Output = HashOutput
    package static let type: JobType = "file.hash.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    static let summary = "computes the checksum of a file"

    package var path: String
    /// `sha256` when absent.
    package var algorithm: Digest.Algorithm?
    /// The expected checksum, in hexadecimal digits. The job fails if the file has another one.
    package var expected: String?

    package static let schema = JSONSchema.object(
        [
            "path": FileParameters.pathSchema(.readPath),
            "algorithm": .string(
                description: "sha256 when absent; md5, sha1 and crc32 detect accidental changes, not attacks",
                values: Digest.Algorithm.allCases.map(\.rawValue)),
            "expected": .string(description: "hexadecimal digits; the job fails if the file has another checksum"),
        ], required: ["path"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.path(path, "path")
        if let expected {
            let digits = (algorithm ?? .sha256).digits
            guard expected.utf8.count == digits, expected.allSatisfy({ $0.isASCII && $0.isHexDigit }) else {
                throw InvalidParameters("'expected' must be \(digits) hexadecimal digits")
            }
        }
    }
}

/// The output of `file.hash.v1`.
package struct HashOutput: Codable, Sendable {
    package let path: String
    package let algorithm: Digest.Algorithm
    /// Lower-case hexadecimal digits.
    package let digest: String
    package let bytes: Int64
}

extension HashParameters {
    func run(_ files: FileAccess, _ context: JobContext) async throws -> HashOutput {
        let path = try RootedPath(path)
        let algorithm = algorithm ?? .sha256
        let file = try await files.roots.files(for: context).open(path)
        let digest = try await file.digest(algorithm) { context.progress($0) }
        let output = HashOutput(path: "\(path)", algorithm: algorithm, digest: digest, bytes: file.bytes)
        files.metrics.bytesRead.increment(by: Int(output.bytes))
        if let expected, expected.lowercased() != output.digest {
            throw JobFailure(
                .permanent, code: "file.checksum-mismatch",
                message:
                    "'\(path)' has the \(algorithm.rawValue) checksum \(output.digest), expected \(expected.lowercased())"
            )
        }
        return output
    }
}

extension Digest.Algorithm {
    /// Hexadecimal digits of a digest.
    fileprivate var digits: Int {
        switch self {
        case .sha256: 64
        case .sha512: 128
        case .sha1: 40
        case .md5: 32
        case .crc32: 8
        }
    }
}
