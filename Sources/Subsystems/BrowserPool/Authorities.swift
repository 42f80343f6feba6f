import Glibc

/// The certificate authorities of `browser.ca_file`.
///
/// Chromium reads additional authorities only from the NSS database in its home directory, which is the profile. NSS's program `certutil`
/// creates that database before each browser starts. Chromium's options for ignoring errors are no alternative: they would also accept
/// a certificate for another host.
struct Authorities: Sendable {
    /// The files that a new profile needs, by name: each certificate, and the commands for `certutil`.
    let files: [String: String]

    private static let program = "/usr/bin/certutil"
    private static let countMax = 500

    /// A shell command, which runs as the browser's user.
    static let command =
        #"(cd "$HOME" && mkdir -p .pki/nssdb && \#(program) -B -d sql:.pki/nssdb -i authorities) </dev/null >&2"#

    init(file path: String) throws(BrowserPoolError) {
        guard let text = Self.content(path) else {
            throw BrowserPoolError(.badSetting, "browser.ca_file: \(path) cannot be read")
        }
        let (begin, end) = ("-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----")
        let certificates = text.split(separator: begin, omittingEmptySubsequences: false).dropFirst().map { rest in
            "\(begin)\(rest[..<(rest.firstRange(of: end)?.lowerBound ?? rest.endIndex)])\(end)\n"
        }
        guard (1...Self.countMax).contains(certificates.count) else {
            throw BrowserPoolError(
                .badSetting, "browser.ca_file: \(path) must have 1 to \(Self.countMax) certificates in the PEM format")
        }
        guard access(Self.program, X_OK) == 0 else {
            throw BrowserPoolError(
                .badSetting, "browser.ca_file needs \(Self.program); install Debian's package libnss3-tools")
        }
        var files: [String: String] = [:]
        var commands = "-N --empty-password\n"
        for (number, certificate) in certificates.enumerated() {
            files["authority-\(number)"] = certificate
            // `C,,` trusts it for the certificates of servers, and for nothing else.
            commands += "-A -n authority-\(number) -t C,, -a -i authority-\(number)\n"
        }
        files["authorities"] = commands
        self.files = files
    }

    private static func content(_ path: String) -> String? {
        guard let file = fopen(path, "re") else { return nil }
        defer { fclose(file) }
        var bytes = [UInt8](repeating: 0, count: 4 << 20)
        let count = fread(&bytes, 1, bytes.count, file)
        return feof(file) != 0 ? String(decoding: bytes[..<count], as: UTF8.self) : nil
    }
}
