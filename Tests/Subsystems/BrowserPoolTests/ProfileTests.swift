import Foundation
import Glibc
import TestSupport
import Testing

@testable import BrowserPool

@Suite("Profiles, settings and the sandbox check")
struct ProfileTests {
    private func withParent(_ body: (String) throws -> Void) throws {
        var template = Array("/tmp/gaia-test-XXXXXX".utf8CString)
        #expect(mkdtemp(&template) != nil)
        let path = String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
        defer { try? FileManager.default.removeItem(atPath: path) }
        // `try?`: a test that leaves files behind has already failed.
        try body(path)
    }

    private func entries(_ path: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: path).sorted()
    }

    @Test("Only the directories of pools that have ended are deleted")
    func leftovers() throws {
        try withParent { parent in
            var dead: ProfileDirectories? = try ProfileDirectories(in: parent)
            let profile = try #require(dead).make(1, owner: nil)
            try FileManager.default.createDirectory(atPath: "\(profile)/a/b/c", withIntermediateDirectories: true)
            try Data("x".utf8).write(to: URL(filePath: "\(profile)/a/b/file"))
            let living = try ProfileDirectories(in: parent)
            _ = try living.make(1, owner: nil)
            #expect(try living.removeLeftovers() == 0, "both live")
            let deadPath = try #require(dead).path
            dead = nil
            try FileManager.default.createDirectory(
                atPath: "\(parent)/gaia-browser-fresh", withIntermediateDirectories: true)
            try FileManager.default.createDirectory(atPath: "\(parent)/other", withIntermediateDirectories: true)
            let newcomer = try ProfileDirectories(in: parent)
            // A process that another test has just forked can also hold the lock until it calls exec.
            let end = ContinuousClock.now + testTimeout
            var removed = 0
            while removed == 0, .now < end { removed = try newcomer.removeLeftovers() }
            #expect(removed == 1)
            #expect(!FileManager.default.fileExists(atPath: deadPath))
            #expect(try entries(living.path) == ["1", "lock"])
            #expect(try entries(parent).count == 4)
            try living.removeAll()
            try newcomer.removeAll()
            #expect(try entries(parent) == ["gaia-browser-fresh", "other"])
        }
    }

    @Test("Deleting a directory follows no symbolic links")
    func links() throws {
        try withParent { parent in
            try FileManager.default.createDirectory(atPath: "\(parent)/precious", withIntermediateDirectories: true)
            for name in ["file", "lock"] { try Data("x".utf8).write(to: URL(filePath: "\(parent)/precious/\(name)")) }
            let profiles = try ProfileDirectories(in: parent)
            let profile = try profiles.make(7, owner: nil)
            try FileManager.default.createSymbolicLink(
                atPath: "\(profile)/link", withDestinationPath: "\(parent)/precious")
            try FileManager.default.createSymbolicLink(
                atPath: "\(parent)/gaia-browser-link", withDestinationPath: "\(parent)/precious")
            try profiles.remove(7)
            try profiles.removeLeftovers()
            try profiles.removeAll()
            #expect(try entries("\(parent)/precious") == ["file", "lock"])
        }
    }

    @Test("A parent directory that other users can change is refused")
    func openParent() throws {
        try withParent { parent in
            #expect(chmod(parent, 0o777) == 0)
            #expect(throws: BrowserPoolError.self) { try ProfileDirectories(in: parent) }
            #expect(chmod(parent, 0o1777) == 0)
            try ProfileDirectories(in: parent).removeAll()
        }
    }

    @Test("The sandbox check says what is missing and what to do")
    func sandbox() {
        func problem(_ isRoot: Bool, _ files: [String: String]) -> String? {
            SandboxCheck.problem(isRoot: isRoot) { files[$0] }
        }
        #expect(problem(false, [:]) == nil)
        #expect(problem(true, [:])?.contains("browser.user") == true)
        let user = "/proc/sys/user/max_user_namespaces"
        #expect(problem(false, [user: "96365\n"]) == nil)
        #expect(problem(false, [user: "0\n"])?.contains("user.max_user_namespaces") == true)
        let debian = "/proc/sys/kernel/unprivileged_userns_clone"
        #expect(problem(false, [debian: "1\n"]) == nil)
        #expect(problem(false, [debian: "0\n"])?.contains("unprivileged_userns_clone") == true)
        let ubuntu = "/proc/sys/kernel/apparmor_restrict_unprivileged_userns"
        #expect(problem(false, [ubuntu: "1\n"])?.contains("AppArmor") == true)
    }

    @Test(
        "Jobs cannot open other schemes, even if the URL hides them",
        arguments: [
            "file:///etc/passwd", "FILE:/etc/passwd", " file:///", "\tfile:///", "fi\nle:///etc/passwd", "http\n://x",
            "chrome://crash", "view-source:http://x", "javascript:1", "about:version", "about:blank/x", "devtools://x",
            "blob:x", "filesystem:x", "ftp://x", "//x", "x", "", "\u{0}http://x", "about:blankx",
        ])
    func refusedAddresses(_ url: String) {
        #expect(!BrowserTab.isAllowed(url))
    }

    @Test(
        "Jobs can open http, https and data URLs, and about:blank",
        arguments: ["http://x", "HTTPS://x/y?z#a b", "data:text/html,<p>x</p>", "about:blank", "about:blank#x"])
    func allowedAddresses(_ url: String) {
        #expect(BrowserTab.isAllowed(url))
    }

    @Test("Invalid settings are rejected")
    func settings() {
        let changes: [(inout BrowserPoolSettings) -> Void] = [
            { $0.instancesMax = 0 }, { $0.instancesMax = 101 }, { $0.tabsMax = 10_001 }, { $0.warmTabs = 1_000 },
            { $0.profileParent = "tmp" }, { $0.extensions = ["relative"] }, { $0.extensions = ["/nowhere"] },
            { $0.caFile = "/dev/null" },
            { $0.user = .named("no-such-user-here") },
        ]
        for change in changes.dropLast(geteuid() == 0 ? 0 : 1) {
            var settings = BrowserPoolSettings()
            change(&settings)
            #expect { try BrowserPool(settings) } throws: { ($0 as? BrowserPoolError)?.reason == .badSetting }
        }
    }
}
