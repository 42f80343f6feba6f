import Foundation
import TestSupport
import Testing

/// Searches the source code for the error codes of jobs. They are written in full, such as `"api.timeout"`, or as a word after
/// the kind of failure, such as `(.transient, "timeout"`. The codes of file jobs are the reasons of `FileError`.
@Suite("Error codes")
struct ErrorCodeTests {
    private static let root = URL(filePath: packageRoot)

    @Test(
        "Every error code of a subsystem is documented in docs/jobs",
        arguments: [
            ("api", ["Subsystems/APISubsystem"], 15), ("browser", ["Subsystems/BrowserSubsystem"], 20),
            ("file", ["Subsystems/FileSubsystem", "Drivers/RootedFiles"], 15),
            ("memory", ["Features/Memory"], 3), ("network", ["Subsystems/NetworkSubsystem"], 15),
            ("process", ["Subsystems/ProcessSubsystem"], 8), ("usability", ["Features/Usability"], 1),
        ])
    func documented(_ subsystem: String, _ targets: [String], countMin: Int) throws {
        var codes: Set<String> = []
        for target in targets {
            let directory = Self.root.appending(path: "Sources/\(target)")
            for name in try FileManager.default.subpathsOfDirectory(atPath: directory.path)
            // Keys of settings look like codes.
            where name.hasSuffix(".swift") && !name.hasSuffix("Settings.swift") {
                let source = try String(contentsOf: directory.appending(path: name), encoding: .utf8)
                codes.formUnion(source.matches(of: /"([a-z]+\.[a-z][a-z0-9-]*)"/).map { String($0.1) })
                codes.formUnion(
                    source.matches(of: /\(\s*\.(?:transient|permanent|unsafe), "([a-z0-9-]+)"/).map {
                        "\(subsystem).\($0.1)"
                    })
                if name == "FileError.swift" {
                    codes.formUnion(source.matches(of: /case \w+ = "([a-z-]+)"/).map { "file.\($0.1)" })
                }
            }
        }
        codes = codes.filter { $0.hasPrefix("\(subsystem).") }
        #expect(codes.count >= countMin, "the sources are not written as this test reads them: \(codes)")
        let page = try String(contentsOf: Self.root.appending(path: "docs/jobs/\(subsystem).md"), encoding: .utf8)
        let words = Set(
            page.split { !($0.isASCII && ($0.isLetter || $0.isNumber || "-._".contains($0))) }.map(String.init))
        #expect(codes.subtracting(words).sorted() == [], "write them into docs/jobs/\(subsystem).md")
    }
}
