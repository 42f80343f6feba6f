import Foundation
import TestSupport
import Testing

/// We cannot compile for macOS here, so these tests look for what is known to fail there. See "macOS" in docs/development.md.
extension LayerTests {
    /// What to do instead, and the texts that need it.
    private static let unportable: [String: [String]] = [
        "import PortableC, or choose with #if canImport(Darwin)": ["import Glibc", "Glibc."],
        "import Foundation unless canImport(FoundationEssentials)": [
            "import FoundationEssentials", "FoundationEssentials.",
        ],
        "use CPlatform, because macOS lacks it or declares it in another way": [
            "epoll_", "EPOLL", "eventfd", "timerfd", "signalfd", "inotify", "ppoll(", "pipe2(", "accept4(", "prctl(",
            "gettid(",
            "getrandom(", "fdatasync(", "sched_get", "sched_set", "pthread_t", "pthread_setname_np", "sem_init(",
            "SOCK_",
            "sa_family_t", "MSG_MORE", "POLLRDHUP", "TCP_KEEPIDLE", "TCP_USER_TIMEOUT", "TCP_CORK", "CLOCK_BOOTTIME",
            "_COARSE", "RLIMIT_", "RUSAGE_", "O_PATH", "O_TMPFILE", "LC_CTYPE", "st_mtim", "st_ctim", "st_atim",
            "Float80",
            "\"/proc/", "\"/sys/", "\"/etc/",
        ],
        "use Machine.name, because macOS asks a name server": ["processInfo.hostName", "process.hostName"],
        "it needs macOS 26, and we support 15": [
            "utf8Span", "UTF8Span", "utf8.span", ".span.withUnsafe", "mutableSpan", "InlineArray", "Task.immediate",
            "addImmediateTask", "Task.name", "isolated deinit", "PriorityEscalationHandler",
        ],
    ]

    /// The problems in the lines that macOS compiles.
    private static func problems(in source: String) -> [String] {
        let suspects = unportable.flatMap { advice, texts in
            texts.filter { strstr(source, $0) != nil }.map { (text: $0, advice: advice) }
        }
        guard !suspects.isEmpty else { return [] }
        // For each open `#if`, whether macOS takes the current branch; nil if that depends on something else.
        var branches: [Bool?] = []
        let conditions = [
            "#if os(Linux)": false, "#if canImport(Glibc)": false, "#if canImport(FoundationEssentials)": false,
            "#if os(macOS)": true, "#if canImport(Darwin)": true,
        ]
        var problems: [String] = []
        for line in source.split(separator: "\n").map({ String($0.drop { $0 == " " }) }) {
            if line.hasPrefix("#if ") {
                branches.append(conditions[line])
            } else if line.hasPrefix("#else"), let last = branches.popLast() {
                branches.append(last.map { !$0 })
            } else if line.hasPrefix("#endif") {
                _ = branches.popLast()
            } else if !line.hasPrefix("//"), !branches.contains(false) {
                // Each platform declares this type, but in its own way. A branch that only macOS takes can name it.
                let found = suspects.filter {
                    line.contains($0.text) && !($0.text == "pthread_t" && branches.contains(true))
                }
                problems += found.map { "\($0.text): \($0.advice)" }
            }
        }
        return problems
    }

    @Test("Clients and workers use nothing that macOS 15 lacks")
    func macOS() throws {
        let needed = needed(by: [
            "GAIAFleetJobs", "GAIAFleetTesting", "GAIAFleetClient", "GAIAFleet", "GAIAFleetMonitoring",
        ])
        #expect(needed.isSuperset(of: ["FleetWorker", "PostgresClient", "CPlatform"]))
        #expect(needed.isDisjoint(with: ["CLinux", "CFiles", "CProfiler"]))
        let folders = targets.filter { needed.contains($0.key) }.map { "Sources/\($0.value.group)/\($0.value.folder)" }
        // Users copy the examples.
        for folder in folders + ["docs/examples"] {
            let files = try FileManager.default.subpathsOfDirectory(atPath: "\(packageRoot)/\(folder)")
            for path in files where path.hasSuffix(".swift") && !path.contains(".build/") {
                let source = try String(contentsOfFile: "\(packageRoot)/\(folder)/\(path)", encoding: .utf8)
                #expect(Self.problems(in: source) == [], "\(folder)/\(path)")
            }
        }
    }

    @Test(
        "The check for macOS skips only comments and the branches for Linux",
        arguments: [
            ("import Glibc", 1), ("// eventfd", 0), ("#if os(Linux)\neventfd(0, 0)\n#endif\neventfd(0, 0)", 1),
            ("#if canImport(Darwin)\nimport Darwin\n#else\nimport Glibc\n#endif", 0),
            ("#if DEBUG\nimport Glibc\n#else\nimport Glibc\n#endif", 2),
        ] as [(String, Int)])
    func macOSCheck(source: String, count: Int) {
        #expect(Self.problems(in: source).count == count)
    }
}
