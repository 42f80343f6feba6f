import DevTools

/// Mouse and keyboard. Send these to a page's session.
enum Input {
    struct DispatchMouseEvent: DevToolsCommand {
        static let method = "Input.dispatchMouseEvent"
        enum Kind: String, Encodable, Sendable { case mousePressed, mouseReleased, mouseMoved, mouseWheel }
        enum Button: String, Encodable, Sendable { case none, left, middle, right }
        var type: Kind
        /// In CSS pixels, from the viewport's upper left corner.
        var x: Double
        var y: Double
        var button: Button?
        var clickCount: Int?
        var deltaX: Double?
        var deltaY: Double?
    }

    struct DispatchKeyEvent: DevToolsCommand {
        static let method = "Input.dispatchKeyEvent"
        enum Kind: String, Encodable, Sendable { case keyDown, keyUp, rawKeyDown, char }
        var type: Kind
        /// The sum of 1 (alt), 2 (control), 4 (meta) and 8 (shift).
        var modifiers: Int?
        var text: String?
        /// Such as `Enter` or `a`.
        var key: String?
        /// The physical key, such as `KeyA`.
        var code: String?
        var windowsVirtualKeyCode: Int?
        /// Editor commands, such as `selectAll`, which normally come from the window system and not from the page.
        var commands: [String]?
    }

    struct InsertText: DevToolsCommand {
        static let method = "Input.insertText"
        var text: String
    }
}

/// The elements of a page. Send these to a page's session.
enum DOM {
    struct SetFileInputFiles: DevToolsCommand {
        static let method = "DOM.setFileInputFiles"
        var files: [String]
        var objectId: String
    }
}

/// Sets what a page sees of its environment. Send these to a page's session.
enum Emulation {
    struct SetDeviceMetricsOverride: DevToolsCommand {
        static let method = "Emulation.setDeviceMetricsOverride"
        var width: Int
        var height: Int
        var deviceScaleFactor: Double
        var mobile: Bool
    }

    struct SetTouchEmulationEnabled: DevToolsCommand {
        static let method = "Emulation.setTouchEmulationEnabled"
        let enabled = true
    }

    struct SetUserAgentOverride: DevToolsCommand {
        static let method = "Emulation.setUserAgentOverride"
        var userAgent: String
        var acceptLanguage: String?
    }

    struct SetLocaleOverride: DevToolsCommand {
        static let method = "Emulation.setLocaleOverride"
        var locale: String
    }

    struct SetTimezoneOverride: DevToolsCommand {
        static let method = "Emulation.setTimezoneOverride"
        var timezoneId: String
    }
}
