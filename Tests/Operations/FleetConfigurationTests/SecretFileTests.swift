import FleetConfiguration
import Foundation
import Testing

@Suite("Secret files")
struct SecretFileTests {
    /// Reads a secret from a file with this content. Nil means that the file does not exist.
    private func read(_ content: [UInt8]?) throws -> Result<String, ConfigurationError> {
        let file = FileManager.default.temporaryDirectory.appendingPathComponent("gaia-secret-\(UUID().uuidString)")
        defer { try? FileManager.default.removeItem(at: file) }
        if let content { try Data(content).write(to: file) }
        return Result { () throws(ConfigurationError) in
            try FleetConfiguration.secret("amqp.password_file", in: file.path)
        }
    }

    @Test("A byte order mark, and spaces and line breaks around a secret, are removed")
    func content() throws {
        for text in ["p%40 ss:/", "p%40 ss:/\n", "p%40 ss:/\r\n", "\u{FEFF}p%40 ss:/\u{A0}\r", " \n p%40 ss:/\t\n\n"] {
            #expect(try read(Array(text.utf8)).get() == "p%40 ss:/")
        }
    }

    @Test("Errors for missing, empty and invalid files name the setting, but not the content")
    func flaws() throws {
        let cases: [([UInt8]?, String)] = [
            (nil, "cannot be read"), ([], "is empty"), (Array(" \n".utf8), "is empty"),
            (Array("geheim".utf8) + [0xFF], "not UTF-8"),
            ("geheim".utf8.flatMap { [$0, 0] }, "line 1 is not UTF-8"),
            (Array("geheim\r\ngeheim".utf8), "has several lines"), (Array("# old\rgeheim".utf8), "has several lines"),
        ]
        for (content, words) in cases {
            guard case .failure(let error) = try read(content) else {
                Issue.record("accepted \(String(describing: content))")
                continue
            }
            #expect(error.description.contains("amqp.password_file (GAIA_AMQP_PASSWORD_FILE): /"))
            #expect(error.description.contains(words) && !error.description.contains("geheim"))
        }
    }
}
