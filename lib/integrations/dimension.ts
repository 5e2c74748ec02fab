import { escapeUnits } from '../records/escape.ts'

/**
 * CloudWatch takes only printable ASCII as the value of a dimension:
 * https://docs.aws.amazon.com/AmazonCloudWatch/latest/APIReference/API_Dimension.html
 */
export const dimensionValue = (text: string): string => escapeUnits(text, /[^ -~]/g)
