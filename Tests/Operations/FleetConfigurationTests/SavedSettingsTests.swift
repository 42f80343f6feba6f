import FleetConfiguration
import FleetModel
import Foundation
import Testing

@Suite("Settings and texts as people save them")
struct SavedSettingsTests {
    struct Own: SettingGroup {
        var isOn = false
        static let sections = ["own": "For this test."]
        static let settings: [Setting<Own>] = [.flag("own.flag", \.isOn, "A flag.")]
    }

    private func read(_ yaml: String) throws(ConfigurationError) -> FleetConfiguration {
        try FleetConfiguration(file: (name: "gaia.yaml", text: yaml), environment: [:], groups: [Own.self])
    }

    @Test("An ordinary file gives the same settings as a clean one")
    func ordinary() throws {
        let clean = "worker:\n  name: Büro\nlog:\n  level: debug\nown:\n  flag: true\n"
        var texts = ["\r\n", "\r", "  \n", "\n\n", " # a\u{A0}note\n"].map { clean.replacing("\n", with: $0) }
        texts += ["True", "TRUE", "yes", "ON"].map { clean.replacing("true", with: $0) }
        texts += [clean, "\u{FEFF}" + clean, "---\n" + clean, clean.replacing("debug", with: "DEBUG")]
        for text in texts {
            let settings = try read(text)
            #expect(settings.workerName == "Büro" && settings.logLevel == .debug, "\(text)")
            #expect(try settings.settings(Own.self).isOn && settings.text(of: "own.flag") == "true", "\(text)")
        }
    }

    @Test("A value can have special characters in its middle, or in quotes")
    func intended() throws {
        #expect(try read("worker: {name: '“a”\u{A0}'}").workerName == "“a”\u{A0}")
        #expect(try read("worker: {name: Kim’s\u{A0}1}").workerName == "Kim’s\u{A0}1")
    }

    @Test(
        "An error names the line and the cause",
        arguments: [
            ("log:\n\tlevel: debug", "2: this line is indented with a tab"),
            ("log:\r\n  level: debug\r\n\tformat: json", "3: this line is indented with a tab"),
            ("log:\n  level:\u{A0}debug", "2: this line has a no-break space"),
            ("log:\n  level:\u{A0}debug\n  format: json", "2: this line has a no-break space"),
            ("log:\n  format: json\n  level:\u{A0}debug\n\nworker: {}", "3: this line has a no-break space"),
            ("log:\n\u{A0}\u{A0}level: debug", "2: this line has a no-break space"),
            ("worker:\n  name: a\u{A0}", "2: this line has a no-break space"),
            ("worker:\n  name: “a”", "2: this line has curly quotes"),
            ("```yaml\nlog: {}\n```", "1: this line is a code fence"),
            ("log: {}\n---\nworker: {}", "2: a second YAML document"),
            ("log.level: debug\nlog:\n  level: info", "3: log.level is already set at gaia.yaml:1"),
            ("log:\n  level=debug", "2: write the settings of log as 'name: value'"),
            ("log: {}\n\u{1A}", "2: this is not YAML: control characters"),
        ])
    func mistakes(_ yaml: String, _ expected: String) {
        let error = #expect(throws: ConfigurationError.self) { try read(yaml) }
        #expect(error?.description.hasPrefix("gaia.yaml:\(expected)") == true, "\(String(describing: error))")
    }

    @Test("Bytes that are not UTF-8 are refused with their line")
    func decoding() throws {
        #expect(try UserText.decode("\u{FEFF}é\r\n".utf8, of: "f") == "é\r\n")
        let cases: [(bytes: [UInt8], line: Int)] = [([0x61, 10, 10, 0xFC], 7), ([0x61, 0], 5), ([0xFF, 0xFE], 5)]
        for (bytes, line) in cases {
            let error = #expect(throws: UnreadableText.self) { try UserText.decode(bytes, of: "f", firstLine: 5) }
            #expect(error?.description.hasPrefix("f: line \(line) is not UTF-8") == true)
        }
    }

    @Test("A pipe is read like a file, and an error names the system's reason")
    func reading() throws {
        let pipe = Pipe()
        try pipe.fileHandleForWriting.write(contentsOf: Data("\u{FEFF}text".utf8))
        try pipe.fileHandleForWriting.close()
        let text = try withExtendedLifetime(pipe) {
            try UserText.read("/dev/fd/\(pipe.fileHandleForReading.fileDescriptor)")
        }
        #expect(text == "text")
        for (path, words) in [
            ("/nowhere", "cannot be read: No such file"), ("/", "cannot be read: Is a directory"),
            ("/dev/zero", "is larger than 64 MiB"),
        ] {
            let error = #expect(throws: UnreadableText.self) { try UserText.read(path) }
            #expect(error?.description.hasPrefix("\(path) \(words)") == true)
        }
    }
}
