import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;

/** pgJDBC. tests/addons/drivers/programs.py says what a client does. */
public class Client {
    private static Connection link;

    private static String attempt(String token) throws SQLException {
        if (link == null) {
            link = DriverManager.getConnection(System.getenv("ADDRESS"));
        }
        try (var statement = link.prepareStatement("SELECT attempt(?)")) {
            statement.setString(1, token);
            var rows = statement.executeQuery();
            rows.next();
            return rows.getString(1);
        }
    }

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String token; (token = input.readLine()) != null; ) {
            try {
                System.out.println("ok " + attempt(token));
            } catch (SQLException error) {
                System.out.println("error " + (error + ": " + error.getCause()).replace('\n', ' '));
                link = null;
            }
        }
    }
}
