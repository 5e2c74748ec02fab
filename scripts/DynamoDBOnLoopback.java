import com.amazonaws.services.dynamodbv2.local.main.ServerRunner;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.server.ServerConnector;

/** DynamoDB Local has no login, and no option for a host: its own main method listens on all addresses. Java runs this file as it is. */
class DynamoDBOnLoopback {
  public static void main(String[] args) throws Exception {
    var dynamodb = ServerRunner.createServerFromCommandLineArgs(args);
    var field = dynamodb.getClass().getDeclaredField("server");
    field.setAccessible(true);
    var jetty = (Server) field.get(dynamodb);
    for (var connector : jetty.getConnectors()) ((ServerConnector) connector).setHost("127.0.0.1");
    dynamodb.start();
  }
}
