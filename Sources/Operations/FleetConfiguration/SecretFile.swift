import Credentials
import FleetModel

extension FleetConfiguration {
    /// Reads a secret from a file, such as a Docker or Kubernetes secret. Spaces and line breaks around it are removed.
    ///
    /// The secret is not stored in the configuration, so it cannot appear in output or logs that show the settings.
    ///
    /// - Parameter allowsLines: whether the secret can have several lines. In a password's file, a second line is a mistake.
    /// - Throws: an error that names the file, if it cannot be read, is empty, or is not UTF-8.
    package static func secret(in path: String, allowsLines: Bool = false) throws(ConfigurationError) -> String {
        let text: String
        do { text = try UserText.read(path) } catch { throw ConfigurationError("\(error)") }
        let secret = text.drop(while: \.isWhitespace).reversed().drop(while: \.isWhitespace).reversed()
        guard !secret.isEmpty else { throw ConfigurationError("\(path) is empty") }
        guard allowsLines || !secret.contains(where: \.isNewline) else {
            throw ConfigurationError("\(path) has several lines; it must have only the secret, without a comment")
        }
        return String(secret)
    }

    /// The same, with errors that also name the setting.
    package static func secret(_ key: String, in path: String, allowsLines: Bool = false) throws(ConfigurationError)
        -> String
    {
        do { return try secret(in: path, allowsLines: allowsLines) } catch { throw ConfigurationError(key, "\(error)") }
    }

    /// A token or password from a setting or from a file; nil if neither is set.
    ///
    /// - Parameter group: the group of the settings, such as `admin`.
    package func secret(
        _ group: String, _ token: String?, _ file: String?, named name: String = "token", allowsLines: Bool = false
    ) throws(ConfigurationError) -> String? {
        func named(_ key: String) -> String {
            "\(group).\(key) (\(SettingDescription.variable(of: "\(group).\(key)")))"
        }
        switch (token, file) {
        case (.some, .some):
            throw ConfigurationError("\(named(name)) and \(named(name + "_file")) are both set; remove one of them")
        case (let token, nil): return token
        case (nil, let path?): return try Self.secret("\(group).\(name)_file", in: path, allowsLines: allowsLines)
        }
    }

    /// The same for a secret with which this process logs in to a server. Its file is read again after a refusal.
    package func credential(_ group: String, _ token: String?, _ file: String?, named name: String = "token")
        throws(ConfigurationError) -> Credential?
    {
        guard let value = try secret(group, token, file, named: name) else { return nil }
        guard let file else { return Credential(value) }
        return Credential(value) { try Self.secret("\(group).\(name)_file", in: file) }
    }
}
