import Foundation
import TestSupport
import Testing

/// Rules of docs/development.md that the compiler and the formatter do not check.
@Suite("Rules for tests")
struct TidyTests {
    /// Whether an assertion has an upper limit on the right of a difference of clock readings, or of a name for a measured time.
    private func limitsSpeed(_ line: Substring) -> Bool {
        guard ["#expect", "#require", "assert "].contains(where: { line.contains($0) }) else { return false }
        let difference = #/(\.now|\.at|time\(\)|monotonic\(\)) - [\w.]+\)? <=? /#
        let name = #/(took|elapsed|waited|\.duration|\.seconds|\.median) <=? [.\dA-Z]/#
        return line.contains(difference) || line.contains(name)
    }

    @Test("No test compares a measured time with an upper limit")
    func speed() throws {
        let folder = "\(packageRoot)/Tests"
        for path in try FileManager.default.subpathsOfDirectory(atPath: folder)
        where path.hasSuffix(".swift") || path.hasSuffix(".py") {
            let lines = try String(contentsOfFile: "\(folder)/\(path)", encoding: .utf8).split(separator: "\n")
            for line in lines where line.utf8.contains(UInt8(ascii: "<")) && limitsSpeed(line) {
                Issue.record("\(path) fails on a slow machine. Check order or counts instead: \(line)")
            }
        }
    }

    /// The paths of Tests/Support/direct-writes.txt, each with the number of writes that it can have.
    private func allowedWrites() throws -> [String: Int] {
        let text = try String(contentsOfFile: "\(packageRoot)/Tests/Support/direct-writes.txt", encoding: .utf8)
        var allowed: [String: Int] = [:]
        for line in text.components(separatedBy: "\n") where !line.isEmpty && !line.hasPrefix("#") {
            let words: [String] = line.components(separatedBy: " ")
            allowed[words[0]] = Int(words[words.count - 1])
        }
        return allowed
    }

    @Test("Tests write to the ledger's tables only through the fixtures, with the listed exceptions")
    func fixtures() throws {
        let pattern = #"(insert\s+into|update|delete\s+from|truncate)\s+(table\s+|only\s+)?(gaia|usability)\."#
        let write = try NSRegularExpression(pattern: pattern, options: [.caseInsensitive])
        let allowed = try allowedWrites()
        var found: [String: Int] = [:]
        for folder in ["Tests", "clients/python/tests", "docs/tools"] {
            for name in try FileManager.default.subpathsOfDirectory(atPath: "\(packageRoot)/\(folder)")
            where name.hasSuffix(".swift") || name.hasSuffix(".py") {
                let path = "\(folder)/\(name)"
                let text = try String(contentsOfFile: "\(packageRoot)/\(path)", encoding: .utf8)
                let count = write.numberOfMatches(in: text, range: NSRange(text.startIndex..., in: text))
                let entry: String = allowed.keys.first(where: { path.hasPrefix($0) }) ?? path
                if count > 0 { found[entry, default: 0] += count }
            }
        }
        for path in Set(found.keys).union(allowed.keys).sorted() {
            let count: Int = found[path] ?? 0
            let listed: Int = allowed[path] ?? 0
            #expect(
                count == listed,
                "\(path) has \(count) writes, and direct-writes.txt lists \(listed). Use Tests/Support/fixtures.sql.")
        }
    }

    @Test("The short run has each test that docs/guarantees.md names")
    func guarantees() throws {
        func isLong(_ text: String) -> Bool { text.contains(".long,") || text.contains(".long)") }
        let paths = try FileManager.default.subpathsOfDirectory(atPath: "\(packageRoot)/Tests")
        let page = try String(contentsOfFile: "\(packageRoot)/docs/guarantees.md", encoding: .utf8)
        for (name, file, function) in page.matches(of: #/`(\w+Tests)(?:\.(\w+))?`/#).map(\.output) {
            // The attributes of a suite or a test are in the same paragraph as its name.
            let paragraphs = try paths.filter { $0.hasSuffix("/\(file).swift") }.flatMap {
                try String(contentsOfFile: "\(packageRoot)/Tests/\($0)", encoding: .utf8).components(
                    separatedBy: "\n\n")
            }
            var isSuiteLong = false
            var tests = 0
            for paragraph in paragraphs {
                let parts = paragraph.components(separatedBy: "@Test")
                if parts[0].contains("@Suite") { isSuiteLong = isLong(parts[0]) }
                guard parts.count > 1, function.map({ parts[1].contains("func \($0)(") }) ?? true else { continue }
                tests += 1
                #expect(!isLong(parts[1]) && !isSuiteLong, "\(name) must not be marked as long")
            }
            #expect(tests > 0, "\(name) does not exist")
        }
    }

    @Test("Pages, commands and docs say 'discarded' for that state", arguments: ["Sources", "docs", "configs"])
    func words(name: String) throws {
        let words = ["failed job", "jobs failed", "jobs that failed", "job has failed for", "failed/s", "fail/s"]
        let folder = "\(packageRoot)/\(name)"
        for path in try FileManager.default.subpathsOfDirectory(atPath: folder)
        where [".swift", ".json", ".js", ".md", ".yml", ".yaml"].contains(where: { path.hasSuffix($0) }) {
            let text = try String(contentsOfFile: "\(folder)/\(path)", encoding: .utf8).lowercased()
            text.withCString { text in
                for word in words where strstr(text, word) != nil {
                    Issue.record("\(name)/\(path) contains '\(word)'. An attempt fails; a job is discarded.")
                }
            }
        }
    }

    /// Whether a line has a command with a value that neither `ShellCommand` nor `gaia.shell_command` quotes.
    private func hasUnquotedValue(_ line: String) -> Bool {
        if line.contains(#/^\s*(//|--)/#) { return false }
        // The last pattern is a sentence about a program, such as "gaia top needs 80 columns".
        let rest = line.replacing(#/shell: "\w+|shell_command\('\w+|gaia \w+ (?:uses|needs|takes|on) /#, with: "")
        return rest.replacing(": ", with: ";").contains(
            #/(?:gaia [a-z]|rabbitmqctl |psql -|curl -)[\w ./:=-]*'*(?:\\\(|%)/#)
            || rest.contains(#/export (?:[A-Z_]+='?)?\\\(/#)
    }

    @Test("ShellCommand builds each suggested command that contains a value")
    func commands() throws {
        #expect(hasUnquotedValue(#""see: gaia job show \(job)""#) && hasUnquotedValue("'gaia job show ''%s'' now'"))
        let programs: [String] = ["gaia ", "rabbitmqctl ", "psql -", "curl -", "export "]
        let folder = "\(packageRoot)/Sources"
        for path in try FileManager.default.subpathsOfDirectory(atPath: folder)
        where path.hasSuffix(".swift") || path.hasSuffix(".sql") {
            for line in try String(contentsOfFile: "\(folder)/\(path)", encoding: .utf8).utf8.split(separator: 10) {
                let text = String(Substring(line))
                let hasProgram = programs.contains { strstr(text, $0) != nil }
                if hasProgram, hasUnquotedValue(text) { Issue.record("\(path) must use ShellCommand: \(text)") }
            }
        }
    }

    @Test(
        "The engine and the hosts name no feature",
        arguments: [
            "Engine", "Capabilities", "Operations/FleetConfiguration", "Operations/FleetOperator", "Web", "Host",
        ])
    func features(group: String) throws {
        let words = [
            "usability", "learner", "teacher", "lesson", "classroom", "gateway", "haproxy", "dashboard", "pull worker",
            "gaia.pull_", "gaia.memory", "memories", "gaia.live", "gaia-live",
        ]
        let folder = "\(packageRoot)/Sources/\(group)"
        for path in try FileManager.default.subpathsOfDirectory(atPath: folder) where path.contains(".") {
            let text = try String(contentsOfFile: "\(folder)/\(path)", encoding: .utf8).lowercased()
            // The list of common words in error messages has the one of "Bad Gateway".
            let words = words.filter { !(path.hasSuffix("/patterns.functions.sql") && $0 == "gateway") }
                // It must drop the views that older features had on the columns that it removes.
                .filter { !(path.hasSuffix("/migration-10-narrow-jobs.sql") && $0 == "gaia.pull_") }
            text.withCString { text in
                for word in words where strstr(text, word) != nil {
                    Issue.record("\(group)/\(path) contains '\(word)'. Move that code to the feature.")
                }
            }
        }
    }
}
